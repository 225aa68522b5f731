"""Cached reads of real embedded nodes equal uncached ones, whatever happens to the data or the nodes."""

import asyncio
import json
import os
import random
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from tempfile import TemporaryDirectory

import pytest

import raftkv
from raftkv import ReplicatedDict, aio
from raftkv.kv.reads import answer_cache
from raftkv.net.loopback import HOST, Ports
from raftkv.objects.dict_keys import to_field, to_key
from raftkv.server.clients import local_reads
from raftkv.testing import Cluster
from tests.admin.history.commands import position, run
from tests.objects.conftest import DEADLINE_SECONDS, eventually, in_node, node_at
from tests.objects.driven_node import UNPACKED, DrivenNode

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]

NAMES = ("a", "b")
KEYS = ("x", "y", "é", 1, -2, (1, "x"), b"x")
SCRIPT = "redis.call('HDEL', KEYS[1], ARGV[1]); return redis.call('HSET', KEYS[1], ARGV[2], ARGV[3])"


def replica_of(node):
    return node.state._replica()


def is_refused_in_a_child(read, fork=os.fork):
    child = fork()
    if not child:
        try:
            read()
        except raftkv.RaftkvError:
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


class Program:
    """Keeps the same dicts open on every node of `cluster`, and makes random changes."""

    def __init__(self, cluster, seed):
        self.cluster, self.random = cluster, random.Random(seed)
        self.writers = list(cluster.nodes)
        places = [(node, name) for node in cluster.nodes for name in NAMES]
        self.dicts = {place: ReplicatedDict(*place).within(DEADLINE_SECONDS) for place in places}
        self.async_dicts = {place: aio.ReplicatedDict(*place).within(DEADLINE_SECONDS) for place in places}

    def compare(self):
        """A linearizable read goes through the node, and leaves its state up to date."""
        for (node, name), items in self.dicts.items():
            stored = node.client.within(DEADLINE_SECONDS).hgetall(name)
            expected = {to_key(field): json.loads(value) for field, value in stored.items()}
            for key in KEYS * 2:
                assert (items.get(key, "none"), key in items) == (expected.get(key, "none"), key in expected)
                assert key not in expected or items[key] == expected[key]
            assert (list(items.items()), items.copy(), len(items)) == (list(expected.items()), expected, len(expected))
            assert asyncio.run(self._read_async(node, name)) == [(expected.get(key), key in expected) for key in KEYS]

    async def _read_async(self, node, name):
        items = self.async_dicts[node, name]
        return [(await items.get(key), await items.contains(key)) for key in KEYS]

    def _execute(self, *request):
        self.random.choice(self.writers).client.within(DEADLINE_SECONDS).execute(*request)

    def _follower(self):
        leader = self.cluster.leader
        return self.random.choice([node for node in self.cluster.nodes if node is not leader])

    def write(self):
        number = self.random.randrange(1_000_000)
        values = [number, str(number), number / 7, None, True, [number], {"n": number}, "x" * 3_000, "x" * 70_000]
        for name in NAMES:
            items = self.dicts[self.random.choice(self.writers), name]
            written = {key: self.random.choice(values) for key in self.random.sample(KEYS, 3)}
            items.update(written)
            assert {key: items[key] for key in written} == written

    def commands(self):
        name, other = self.random.sample(NAMES, 2)
        field, second = map(to_field, self.random.sample(KEYS, 2))
        requests = [
            ("HDEL", name, field), ("HSET", name, field, 7), ("EVAL", SCRIPT, 1, name, field, second, 8),
            ("RENAME", name, other), ("COPY", name, other, "REPLACE"), ("MOVE", name, 1), ("DEL", name),
            ("SWAPDB", 0, 1), ("FLUSHDB",), ("FLUSHALL",),
        ]  # fmt: skip
        for request in self.random.sample(requests, len(requests)):
            self._execute(*request)
            self.compare()
            self.write()
            self.compare()

    def expire(self):
        name, other = self.random.sample(NAMES, 2)
        self._execute("PEXPIRE", name, 100)
        self._execute("HPEXPIRE", other, 100, "FIELDS", 4, *map(to_field, self.random.sample(KEYS, 4)))
        for items in self.dicts.values():
            list(map(items.get, KEYS))
        self._execute("SET", "expires last", 1, "PX", 101)
        eventually(lambda: not self.cluster.client.exists("expires last"))

    def rewind(self):
        leader = self.cluster.leader
        then = position(leader)
        self.write()
        self.compare()
        run(leader, "rewind", "--to", then, "--key", self.random.choice(NAMES), "--yes")

    def _cut_off(self):
        node = self._follower()
        self.cluster.partition(node)
        self.writers.remove(node)
        self.write()
        return node

    def _rebuild(self, node):
        statistics = replica_of(node).statistics
        before = statistics.snapshots_installed
        self.cluster.heal()
        eventually(lambda: statistics.snapshots_installed > before)
        self.writers.append(node)

    def snapshot(self):
        node = self._cut_off()

        def has_compacted():
            self.write()
            for writer in self.writers:
                in_node(writer, replica_of(writer).compact)
            return all(
                replica_of(writer).raft.log.begin.index > replica_of(node).raft.log.last for writer in self.writers
            )

        eventually(has_compacted)
        self._rebuild(node)

    def quarantine(self):
        node = self._cut_off()
        items = self.dicts[node, "a"].within(0.2)
        items.get("missing")
        in_node(node, lambda: replica_of(node)._quarantine("a test"))
        with pytest.raises(raftkv.Refused):
            items.get("missing")
        self._rebuild(node)

    def reopen(self):
        replica = replica_of(self._follower())
        before = replica.machine
        replica.space.store_failed = True
        eventually(lambda: replica.machine is not before)

    def restart(self):
        node = self.writers.pop(self.random.randrange(3))
        self.random.choice([node.close, node.kill])()
        for key in KEYS:
            with pytest.raises(raftkv.Unavailable):
                self.dicts[node, "a"][key]
        self.write()
        self.writers.append(node.start())

    def fork(self):
        items = self.random.choice(list(self.dicts.values()))
        items.get("missing")
        assert is_refused_in_a_child(lambda: items.get("missing"))


@pytest.mark.sample(1)
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("seed", range(6))
def test_cached_reads_equal_uncached_ones_on_three_nodes(seed):
    """Every kind of event happens, in a random order, while all caches are full."""
    events = ["commands", "expire", "rewind", "snapshot", "quarantine", "reopen", "restart", "fork"]
    with Cluster() as cluster:
        program = Program(cluster, seed)
        for event in [*program.random.sample(events, len(events)), "write"]:
            program.write()
            program.compare()
            getattr(program, event)()
            program.compare()


@pytest.mark.parametrize(("shared", "max_bytes"), [(True, answer_cache.MAX_BYTES), (False, 1_500)])
def test_readers_beside_a_writer_never_go_back(make_node, monkeypatch, request, shared, max_bytes):
    """Each entry sets all keys to the next number. The small cache is cleared all the time, by several threads."""
    monkeypatch.setattr(answer_cache, "MAX_BYTES", max_bytes)
    items = ReplicatedDict(make_node(shared=shared).start(), "d").within(DEADLINE_SECONDS)
    items.update(dict.fromkeys(KEYS, 0), long="x" * 3_000)
    interval_s = sys.getswitchinterval()
    request.addfinalizer(lambda: sys.setswitchinterval(interval_s))
    sys.setswitchinterval(1e-5)
    acknowledged, over = 0, threading.Event()

    def read():
        latest = 0
        while not over.is_set():
            for key in KEYS:
                least = max(latest, acknowledged)
                latest = items[key]
                assert latest >= least
            [latest] = {value for key, value in items.items() if key != "long"}

    with ThreadPoolExecutor(3) as pool:
        readers = [pool.submit(read) for _ in range(3)]
        try:
            for number in range(1, 80):
                items.update(dict.fromkeys(KEYS, number))
                acknowledged = number
        finally:
            over.set()
    for reader in readers:
        reader.result()


def check_forked_child(fork):
    """No entry would ever reach its copy of the cache."""
    node = DrivenNode("HSET d a 1")
    assert node.items["a"] == 1
    node.state = local_reads.LocalReader(lambda: None, {})  # a real node knows that it is in another process
    for read in (lambda: node.items["a"], lambda: node.items.get("a"), lambda: "a" in node.items):
        assert is_refused_in_a_child(read, fork)
        assert read() == 1


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_asks_its_node_again():
    check_forked_child(os.fork)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reveals a fork that runs no hooks")
def test_a_child_forked_in_c_asks_its_node_again(pytestconfig):
    """It needs a process without other threads: such a child hangs if one of them was waiting for the GIL."""
    program = f"import ctypes, {__name__} as tests; tests.check_forked_child(ctypes.PyDLL(None).fork)"
    subprocess.run([sys.executable, "-c", program], cwd=pytestconfig.rootpath, timeout=60, check=True)


def test_a_closed_node_has_no_cache_although_another_continues():
    """Both have the same directory, and so the same run."""
    with TemporaryDirectory() as directory:
        place = {"client": None, "peer": f"{HOST}:{Ports.free(1).peer[0]}"}
        with closing(raftkv.Node(directory, **place).start()) as first:
            with raftkv.Node(directory, **place) as second:
                items = ReplicatedDict(second, "d")
                items["a"] = 1
                assert items["a"] == 1
            assert ReplicatedDict(first, "d")["a"] == 1
            with pytest.raises(raftkv.Unavailable):
                items["a"]


def test_a_failed_node_has_no_cache():
    """From the moment of the failure, because its state may be what was wrong."""
    with node_at(None) as node:
        items, runtime = ReplicatedDict(node, "d"), node._run._server._runtime
        items["a"] = 1
        assert items["a"] == 1

        def fail_and_read():
            runtime.fail(raftkv.StorageError("a test"))
            try:
                return items["a"]
            finally:
                runtime.failure = None  # so that the files are closed

        with pytest.raises(raftkv.RaftkvError):
            in_node(node, fail_and_read)


@pytest.mark.parametrize("closes", [False, True])
def test_an_interrupted_loop_does_not_keep_the_store_open(make_node, monkeypatch, closes):
    """A notebook keeps the traceback, and may then start the node again."""
    node, in_pages = make_node().start(), local_reads._in_pages
    node.client.execute("HSET", "d", "a", 1, "b", 2, *UNPACKED.split())

    def interrupted(rows):
        next(rows)
        if not closes:
            raise KeyboardInterrupt
        node.close()
        yield from in_pages(rows)

    monkeypatch.setattr(local_reads, "_in_pages", interrupted)
    with pytest.raises(raftkv.Unavailable if closes else KeyboardInterrupt) as kept:
        ReplicatedDict(node, "d").items()
    node.close()
    assert ReplicatedDict(node.start(), "d")["a"] == 1
    assert kept.tb is not None


def test_a_new_handle_or_view_finds_the_cache_without_asking_the_node(monkeypatch):
    monkeypatch.setattr("raftkv.objects.dictionary.process_flag", lambda: b"\1")
    node = DrivenNode("HSET d a 1")
    assert node.items.within(1)["a"] == 1
    state, node.state = node.state, None
    assert node.items.within(1)["a"] == ReplicatedDict(node, "d")["a"] == 1
    node.state = state
    state.clear_cache()
    node.write("HSET d a 2")
    assert node.items.within(1)["a"] == ReplicatedDict(node, "d")["a"] == 2
