"""Random writers run before, during and after a rewind, with a quota, a restricted user and the loss of the leader.

No acknowledged later write disappears unless the preview said so, and what is not reported as left alone is back.
"""

import json
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.history import rewind
from raftkv.backup.history import changes
from raftkv.testing import Cluster
from raftkv_cli.main import main
from tests.admin.history.commands import run, writes
from tests.admin.history.values import content, execute, limited_user
from tests.objects.conftest import eventually

pytestmark = pytest.mark.usefixtures("own_logging")

STORE = {
    "hash": "HSET app:hash {name} {value}",
    "zset": "ZADD app:zset {value} {name}",
    "string": "SET app:string:{name} {value}",
    "set": "SADD app:set {name}",
    "list": "RPUSH app:list {name}",
    "stream": "XADD app:stream * f {name}",
}
REMOVE = {
    "hash": "HDEL app:hash {}",
    "zset": "ZREM app:zset {}",
    "string": "DEL app:string:{}",
    "set": "SREM app:set {}",
}
WITH_VALUES = "hash", "zset", "string"
OLD = [f"old{number}" for number in range(40)]


class Writer:
    """Writes the elements of one type. `later` has the last acknowledged value of each since the mistake, or None."""

    def __init__(self, kind, seed):
        self.kind, self.old, self.later, self.writes = kind, {}, {}, 0
        self.lock = threading.Lock()
        self.rewrites_old = True
        self._random = random.Random(f"{seed} {kind}")

    def store(self, client, name):
        self.writes += 1
        execute(client, STORE[self.kind].format(name=name, value=self.writes))
        self.later[name] = str(self.writes) if self.kind in WITH_VALUES else ""

    def run(self, client, stop):
        while not stop.wait(self._random.uniform(0, 0.06)):
            with self.lock:
                draw, own = self._random.random(), [name for name in self.later if name not in self.old]
                if draw < 0.2 and self.kind in WITH_VALUES and self.rewrites_old:
                    self.store(client, self._random.choice(OLD[:10]))
                elif draw < 0.4 and self.kind in REMOVE and own:
                    execute(client, REMOVE[self.kind].format(name := self._random.choice(own)))
                    self.later[name] = None
                else:
                    self.store(client, f"new{self.writes}")

    def stored(self, client):
        """Return the names and values, in the order of a list or stream."""
        if self.kind != "string":
            return [word.partition("=")[::2] for word in content(client, f"app:{self.kind}").split()]
        keys = [*client.scan_iter(match="app:string:*")]
        return [
            (key.decode().split(":")[2], value.decode()) for key, value in zip(keys, client.mget(*keys), strict=True)
        ]


def let_write(writers):
    goals = [writer.writes + 8 for writer in writers]
    eventually(lambda: all(writer.writes >= goal for writer, goal in zip(writers, goals, strict=True)))


def flush_between_writes(cluster, writers):
    with ExitStack() as stack:
        for writer in writers:
            stack.enter_context(writer.lock)
            writer.old, writer.later = writer.later, {}
        cluster.client.flushall()
    return next(write["position"] for write in writes(cluster) if write["command"] == "FLUSHALL")


def check(writer, stored, preview, done):
    announced, reported = ([one for one in each["changes"] if one["type"] == writer.kind] for each in (preview, done))
    found = dict(stored)
    assert len(found) == len(stored), "an element was written twice"
    lost = [name for name, value in writer.later.items() if found.get(name) != value]
    if writer.kind == "string":
        assert {f"app:string:{name}" for name in lost} <= {
            one["key"] for one in announced if one["action"] == "replace"
        }
    else:
        assert len(lost) <= sum(one.get("elements", {}).get("overwritten", 0) for one in announced)
    assert all(found[name] == writer.old[name] for name in lost)
    if writer.kind == "stream" and reported[0]["reason"]:
        return
    assert all(found.get(name) == value for name, value in writer.old.items() if name not in writer.later)
    if writer.kind in ("list", "stream"):
        assert [*found] == [*writer.old, *writer.later]


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(6))
def test_no_later_write_disappears_unless_the_preview_said_so(monkeypatch, seed):
    """With --undo, none does at all."""
    chance, option = random.Random(seed), "--before" if seed % 2 else "--undo"
    monkeypatch.setattr(changes, "STEP_ELEMENTS", chance.choice([7, 25, 2000]))
    writers, stop = [Writer(kind, seed) for kind in STORE], threading.Event()
    send, requests, fatal = rewind.KeyWriter._send, count(), chance.randrange(4)

    def kill_midway(key_writer, commands):
        if next(requests) == fatal:
            cluster.kill(leader)
        for writer in writers:
            writer.rewrites_old = True
        return send(key_writer, commands)

    monkeypatch.setattr(rewind.KeyWriter, "_send", kill_midway)
    with (
        Cluster(quota_bytes=16 << 20) as cluster,
        raftkv.connect(cluster.url, timeout=60) as client,
        ThreadPoolExecutor(len(writers)) as pool,
    ):
        operator = limited_user(cluster)
        [*pool.map(lambda writer: [writer.store(client, name) for name in OLD], writers)]
        running = [pool.submit(writer.run, client, stop) for writer in writers]
        try:
            let_write(writers)
            position = flush_between_writes(cluster, writers)
            let_write(writers)
            for writer in writers:  # --before overwrites until its own plan is made, which no preview can know
                with writer.lock:
                    writer.rewrites_old = option == "--undo"
            preview, leader = json.loads(run(operator, "rewind", option, position, "--json")), cluster.leader
            result = CliRunner().invoke(main, ["rewind", option, position, "--yes", "--json", "--server", operator.url])
            let_write(writers)
        finally:
            stop.set()
        for one in running:
            one.result()
        done = json.loads(result.stdout)
        assert result.exit_code == 4 * any(one["reason"] for one in done["changes"]), result.output
        assert cluster.leader is not leader
        assert option == "--before" or preview["elements"]["overwritten"] == 0
        assert [*client.scan_iter(match="*raftkv:rewind:*")] == []
        for writer in writers:
            check(writer, writer.stored(client), preview, done)
