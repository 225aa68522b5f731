"""Each feature of the Python library through `enable` and a split.

A scenario has its own client, and runs up to its `yield` on the unsharded cluster. One split serves all of them. The
keys with the tag {a} move to the child, and those with {b} stay.
"""

import asyncio
import importlib
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from datetime import timedelta

import pytest

import raftkv
from raftkv.client import Dedicated, Missed
from raftkv.client.url import parse_url
from raftkv.errors import InvalidSettings, ReplyError, TaskFailed, WatchFailed
from raftkv.fs import FileSystem
from tests.client.shards import task_app
from tests.client.shards.tally import Tally
from tests.node.shards.cluster import ShardedCluster
from tests.tasks.worker_processes import ROOT

pytestmark = pytest.mark.long

WAIT_S = 60
SCENARIOS = {}


def scenario(function):
    SCENARIOS[function.__name__] = function
    return function


def at_child(cluster, **options):
    return raftkv.connect(f"raftkv://{cluster.address('n2')}", timeout=WAIT_S, **options)


@scenario
def sessions(cluster, client):
    """Pipelines that run through the split apply each write once, in order for each key."""
    done = threading.Event()

    def write():
        count = 0
        while not done.wait(0.005):
            count += 2
            replies = client.pipeline().incr("{a}n").incr("{b}n", 2).get("{a}n").incr("{a}n").execute()
            assert replies == [count - 1, count, b"%d" % (count - 1), count]
        return count

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            yield
        finally:
            done.set()
    assert writing.result() == int(client.get("{a}n")) > 0


@scenario
def asyncio_client(cluster, client):
    """Its first calls after the split are redirected together."""
    with asyncio.Runner() as runner, closing(raftkv.connect_async(cluster.url, timeout=WAIT_S)) as other:

        async def write():
            return sorted(await asyncio.gather(*(other.incr("{a}aio") for _ in range(3))))

        assert runner.run(write()) == [1, 2, 3]
        yield
        assert runner.run(write()) == [4, 5, 6]


@scenario
def client_of_the_standby(cluster, client):
    """Its seed, where it has read, is now another group."""
    with at_child(cluster) as own:
        view = own.spreading(f"near:{cluster.address('n2')}").reading("session")
        assert [view.incr("{a}s"), view.incr("{b}s"), view.get("{b}s")] == [1, 1, b"1"]
        yield
        assert [view.get("{b}s"), view.incr("{b}s"), view.incr("{a}s"), view.get("{a}s")] == [b"1", 2, 2, b"2"]


@scenario
def listing_keys(cluster, client):
    """A scan that spans the split misses nothing. A user who may not ask for CLUSTER SLOTS sees all groups."""
    keys = {b"listed%d" % number for number in range(60)}
    client.mset(dict.fromkeys(keys, 1))
    client.execute("ACL", "SETUSER", "lister", "on", ">secret", "~*", "+keys")
    scan = client.scan_iter("listed*", count=5)
    found = {next(scan) for _ in range(20)}
    with raftkv.connect(cluster.url, username="lister", password="secret", timeout=WAIT_S) as lister:
        assert sorted(lister.keys("listed*")) == sorted(keys)
        yield
        assert [*map(sorted, lister.pipeline().keys("listed*").keys("none").execute())] == [sorted(keys), []]
    assert found | set(scan) == keys


@scenario
def users_and_scripts(cluster, client):
    """The child inherits both, and a client with a stale map deletes a user everywhere."""
    client.execute("ACL", "SETUSER", "old", "on", ">secret", "~*", "+@all")
    sha = client.script_load("return redis.call('incr', KEYS[1])")
    yield
    with at_child(cluster, username="old", password="secret") as old:
        assert old.evalsha(sha, 1, "{a}script") == 1
    client.execute("ACL", "DELUSER", "old")
    assert b"old" not in cluster.call("n2", "ACL", "USERS")


@scenario
def transactions(cluster, client):
    """A watch that began at the parent notices a change at the child."""
    client.set("{a}watched", 1)
    with pytest.raises(WatchFailed), client.transaction("{a}watched") as transaction:  # noqa: PT012
        transaction.set("{a}watched", 9)
        yield
        cluster.call("n2", "INCR", "{a}watched")
    assert client.get("{a}watched") == b"2"


@scenario
def blocking_commands(cluster, client):
    """A consumer, and a shell, that wait at the parent get the values from the child."""
    queue = raftkv.ReplicatedQueue(client, "{a}queue")
    with closing(Dedicated(parse_url(cluster.url, timeout_s=WAIT_S))) as shell, ThreadPoolExecutor(2) as pool:
        waiting = pool.submit(queue.get, 150), pool.submit(shell.say, b"BLPOP", b"{a}list", b"150")
        try:
            yield
        finally:
            queue.put(5)
            client.rpush("{a}list", "x")
    assert [one.result() for one in waiting] == [5, [b"{a}list", b"x"]]


@scenario
def notifications(cluster, client):
    """A subscription reports the gap, and then hears the new group."""
    client.execute("CONFIG", "SET", "notify-keyspace-events", "Kz")
    with client.subscribe("__keyspace@0__:{a}noted") as events:
        yield
        assert isinstance(events.get(WAIT_S), Missed)
        client.zadd("{a}noted", {"m": 1})
        assert events.get(WAIT_S).data == b"zadd"


@scenario
def coordination(cluster, client):
    """Leases, watches and locks last. A fenced transaction may write only keys with the tag {raftkv}."""
    lock, registry = raftkv.Lock(client, "a", ttl=WAIT_S), raftkv.Registry(client)
    with raftkv.Lease(client, WAIT_S) as lease, lock, registry.watch("a") as watch:
        yield
        with at_child(cluster) as other:
            raftkv.Registry(other).put("a", b"1", lease=lease.id)
        assert watch.get(WAIT_S).key == "a"
        for watched in ((), ("{a}fenced",)):
            with pytest.raises(ReplyError, match=r"^CROSSSLOT.*\{raftkv\}"), lock.transaction(*watched) as fenced:
                fenced.incr("{raftkv}fenced").incr("{a}fenced")
        with lock.transaction() as fenced:
            fenced.incr("{raftkv}fenced")
        assert (fenced.results, client.get("{a}fenced")) == ([1], None)


@scenario
def tasks(cluster, client):
    """A foreign write fails the attempt and commits nothing. Nor is a task enqueued together with one.

    A graph, a rate limit and a schedule go on at the home group.
    """
    app, count = task_app.build(client)
    foreign, good = count.enqueue(["{raftkv}task", "{a}task"]), count.enqueue(["{raftkv}task"])
    children = [count.options(after=[good], limit=1, per=0.1).enqueue([]) for _ in range(2)]
    app.schedule("s", "* * * * * *", count, args=[[]])
    app.get(app.list(name="raftkv.schedule")[0].id).retry()  # so that it is the first to run
    yield
    with pytest.raises(ReplyError, match=r"^CROSSSLOT"), client.transaction() as transaction:
        count.options(transaction=transaction.incr("{a}task")).enqueue(["{raftkv}task"])
    command = [sys.executable, "-m", "raftkv_cli", "worker", "tests.client.shards.task_app:tasks", "--concurrency", "1"]
    environment = os.environ | {"SHARDED_URL": f"raftkv://{cluster.address('n2')}"}
    with subprocess.Popen(command, cwd=ROOT, env=environment) as worker:
        try:
            assert good.result(timeout=WAIT_S) == 1
            assert [child.result(timeout=WAIT_S) for child in children] == [0, 0]
            assert any("-cron-" in task.id for task in app.list(name="count"))
            assert app.unschedule("s")
            with pytest.raises(TaskFailed, match=r"\{raftkv\}"):
                foreign.result(timeout=WAIT_S)
        finally:
            worker.terminate()
    assert (client.get("{raftkv}task"), client.get("{a}task")) == (b"1", None)


@scenario
def guarded_progress(cluster, client):
    app = raftkv.Tasks(client, queue="guarded")

    @app.task
    def save(job: raftkv.Job, key: str) -> None:
        client.transact(lambda t: (job.guard(t), t.incr(key)))

    yield
    with app.worker():
        save.enqueue("{raftkv}progress").result(timeout=WAIT_S)
        for key in ("{a}progress", "{b}progress"):
            with pytest.raises(TaskFailed, match="CROSSSLOT"):
                save.enqueue(key).result(timeout=WAIT_S)
    assert [client.get(f"{{{tag}}}progress") for tag in ("raftkv", "a", "b")] == [b"1", None, None]


@scenario
def views(cluster, client):
    """A transaction over objects needs one hash tag. A task's conflict is noticed at the home group."""

    def move(source, target, through=client):
        with through.transaction() as t:
            value = raftkv.ReplicatedDict(client, source).using(t).get("k", 0)
            raftkv.ReplicatedList(client, target).using(t).append(value)

    client.execute("ACL", "SETUSER", "mover", "on", ">secret", "+@all", "%R~{a}source", "~{a}target", "~{a}other")
    move("{a}source", "{a}target")
    yield
    with at_child(cluster) as other:
        move("{a}source", "{a}target", other)
    move("{a}source", "{a}target")
    with pytest.raises(ReplyError, match=r"^CROSSSLOT"):
        move("{b}source", "{a}target")
    assert client.llen("{a}target") == 3
    with at_child(cluster, username="mover", password="secret") as mover:
        move("{a}source", "{a}target", mover)
        source, target = raftkv.ReplicatedDict(mover, "{a}source"), raftkv.ReplicatedList(mover, "{a}target")
        mover.transact(lambda t: t.rpush(target.name, len(source.using(t))))
        mover.transact(lambda t: target.using(t.persist("{a}other")).append(len(source.using(t))))
    assert client.llen("{a}target") == 6

    command = [sys.executable, "-m", "raftkv_cli", "worker", "tests.tasks.views_program:tasks", "--concurrency", "1"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SAMPLE_URL", f"raftkv://{cluster.address('n2')}")
        patch.delitem(sys.modules, "tests.tasks.views_program", raising=False)
        app = importlib.import_module("tests.tasks.views_program")
        with subprocess.Popen(command, cwd=ROOT) as worker:
            try:
                assert app.disturbed.enqueue(1, False).result(WAIT_S) == 2
            finally:
                worker.terminate()


@scenario
def collections(cluster, client):
    """They keep their contents. A dict's watch misses nothing, and its history is read at the child."""
    items, members = raftkv.ReplicatedDict(client, "{a}dict"), raftkv.ReplicatedSet(client, "{a}set")
    counter = raftkv.ReplicatedCounter(client, "{a}counter")
    with items.watch() as watch:
        items["k"] = counter.add()
        assert watch.get(WAIT_S).value == 1
        items["k"] = 2
        members.add("m")
        index = items.index(int)
        assert index.counts() == {2: 1}
        yield
        assert items.at(timedelta(0)) == {"k": 2}
        items.modify("k", lambda value: value + 1)
        assert [watch.get(WAIT_S).value for _ in range(2)] == [2, 3]
    assert (counter.add(), set(members), index.range()) == (2, {"m"}, {"k": 3})


@scenario
def machines(cluster, client):
    """A machine needs a hash tag or another database. Otherwise it is refused before it writes."""
    with Tally.replicated(client, "{a}tally") as tally:
        tally.add()
        yield
        assert tally.add() == 2
    with Tally.replicated(client, "{a}tally") as tally:
        assert tally.add() == 3
    with pytest.raises(InvalidSettings, match="hash tag"):
        Tally.replicated(client, "tally")
    assert client.keys("tally*") == []
    with at_child(cluster, db=1) as other, Tally.replicated(other, "tally") as tally:
        assert tally.add() == 1


@scenario
def files(cluster, client):
    """They stay at home, also with a tag in a name, and from a seed in the child."""
    before = FileSystem(client)
    before.makedirs("/{a}")
    before.pipe_file("/{a}/one", b"1" * 300_000)
    yield
    with at_child(cluster) as other:
        FileSystem(other).mv("/{a}/one", "/two")
        assert FileSystem(other).cat_file("/two") == before.cat_file("/two") == b"1" * 300_000


@pytest.fixture(scope="module")
def after_split(tmp_path_factory):
    """Provide the split cluster, and each scenario at its `yield`."""
    directory = tmp_path_factory.mktemp("features")
    with ShardedCluster(directory) as cluster, ExitStack() as stack:
        standbys, running = cluster.add_standbys(), {}
        for name, function in SCENARIOS.items():
            client = stack.enter_context(raftkv.connect(cluster.url, timeout=WAIT_S))
            running[name] = stack.enter_context(closing(function(cluster, client)))
            next(running[name])
        cluster.enable()
        cluster.split(standbys)
        yield cluster, running
    shutil.rmtree(directory)


@pytest.mark.parametrize("name", SCENARIOS)
def test_through_a_split(after_split, name):
    """The rest of the scenario holds."""
    assert list(after_split[1][name]) == []
