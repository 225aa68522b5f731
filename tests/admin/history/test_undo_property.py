"""Two nodes get the same random writes. One also gets a mistake, and an undo that is killed at a random point.

No write depends on what it reads, so both must end equal, except for the keys that the undo names.
"""

import json
import random
import tempfile
from contextlib import suppress
from itertools import count

import pytest
from click.testing import CliRunner

from raftkv.admin.history import rewind
from raftkv.backup.history import changes
from raftkv_cli.main import main
from tests.admin.history.values import content, mistake
from tests.objects.conftest import node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

FAR = 4_000_000_000_000
STORES = {
    "string": ["SET {key} {n}", "SET {key} {n} PXAT {time}", "MSETEX 1 {key} {n} PXAT {time}"],
    "hash": ["HSET {key} {name} {n}", "HSETEX {key} PXAT {time} FIELDS 1 {name} {n}"],
    "set": ["SADD {key} {name}"],
    "zset": ["ZADD {key} {score} {name}"],
    "queue": ["RPUSH {key} {n}"],
    "list": ["RPUSH {key} {name}", "LPUSH {key} {name}"],
    "stream": ["XADD {key} {n} f {n}"],
}
REMOVALS = {
    "string": ["GETDEL {key}"],
    "hash": ["HDEL {key} {name}", "HGETDEL {key} FIELDS 1 {name}"],
    "set": ["SREM {key} {name}"],
    "zset": ["ZREM {key} {name}", "ZREMRANGEBYSCORE {key} 0 {score}"],
    "queue": ["LREM {key} 1 {earlier}"],
    "list": ["LREM {key} 0 {name}"],
    "stream": ["XDEL {key} {earlier}", "XTRIM {key} MINID {earlier}"],
}
KEYS = [f"{kind}:{number}" for kind in STORES for number in range(6)]


class Killed(BaseException):
    """Ends the command where it is, as SIGKILL does: nothing catches it."""


class Writes:
    """Draws requests. Each has a number of its own."""

    def __init__(self, seed):
        self.random, self._numbers, self._earlier = random.Random(seed), count(1), {key: [1] for key in KEYS}

    def draw(self, removals):
        choice, key, n = self.random.choice, self.random.choice(KEYS), next(self._numbers)
        kind, draw = key.partition(":")[0], self.random.random()
        forms = ["DEL {key}"] if draw < removals / 6 else (REMOVALS if draw < removals else STORES)[kind]
        values = {"name": choice("abcdefgh"), "score": choice(range(9)), "earlier": choice(self._earlier[key])}
        self._earlier[key].append(n)
        return choice(forms).format(key=key, n=n, time=FAR + n, **values)

    def send(self, nodes, number, removals):
        requests = [self.draw(removals).split() for _ in range(number)]
        for node in nodes:
            pipeline = node.client.pipeline()
            for words in requests:
                pipeline.add(*words)
            pipeline.execute()
        return requests


def partial_undos(key, old, later):
    """Yield the contents of the deleted list `key` after each step of an undo that no push has disturbed."""
    items, removed = old.split(), {words[3] for words in later if words[:2] == ["LREM", key]}
    for length in range(changes.STEP_ELEMENTS, len(items), changes.STEP_ELEMENTS):
        for part in (items[:length], items[-length:]):
            if returned := [item for item in part if item not in removed]:
                yield " ".join(returned)


def kill_at(patch, request, *, after_sending):
    send, numbers = rewind.KeyWriter._send, count()

    def send_or_die(writer, commands):
        number = next(numbers)
        replies = send(writer, commands) if number < request or (after_sending and number == request) else None
        if number >= request:
            raise Killed
        return replies

    patch.setattr(rewind.KeyWriter, "_send", send_or_die)


def check_undo(seed, directory, patch):
    writes = Writes(seed)
    chance = writes.random
    patch.setattr(tempfile, "tempdir", str(directory))
    patch.setattr(changes, "STEP_ELEMENTS", chance.choice([2, 3, 2000]))
    with node_at(None) as spared, node_at(None) as node:

        def run(*arguments):
            words = ["rewind", *arguments, "--yes", "--json", "--server", node.url]
            return CliRunner().invoke(main, words, catch_exceptions=False)

        writes.send([spared, node], 300, removals=0.05)
        lists = {key: content(node.client, key) for key in KEYS if key.startswith("list:")}
        wrong = [writes.draw(0.7) for _ in range(25)] + [f"PEXPIREAT {chance.choice(KEYS)} {FAR}"]
        position = mistake(node, "FLUSHALL" if seed % 2 else ";".join(wrong))
        later = writes.send([spared, node], chance.choice([20, 60]), removals=0.5)
        # The log cannot tell an undo's pushes from equal ones of the application; see `raftkv help rewind`.
        refilled = {
            key
            for key, old in lists.items()
            if old and content(node.client, key) in (old, *partial_undos(key, old, later))
        }
        with pytest.MonkeyPatch.context() as killing, suppress(Killed):
            kill_at(
                killing, chance.randrange(60 if changes.STEP_ELEMENTS < 9 else 2), after_sending=chance.random() < 0.7
            )
            run("--undo", position)
        saved = [*directory.glob("raftkv-rewind-*")]
        result = run("--resume", str(*saved)) if saved and seed % 4 < 2 else run("--undo", position)
        assert result.exit_code in (0, 4), result.output
        named = {one["key"] for one in json.loads(result.stdout)["changes"] if "--replace" in one["reason"]}
        assert result.exit_code == 4 * bool(named), result.output
        assert len(named) < len(KEYS) / 2
        for key in sorted({*KEYS} - named - refilled):
            assert content(node.client, key) == content(spared.client, key), key


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(101))
def test_an_undo_reaches_the_state_without_the_mistake(seed, tmp_path, monkeypatch):
    """It is finished with --resume or by the same command."""
    check_undo(seed, tmp_path, monkeypatch)
