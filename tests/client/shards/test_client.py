"""The Python clients on a cluster of two groups."""

import asyncio
import os
from contextlib import closing
from datetime import timedelta

import pytest

import raftkv
from raftkv.client import Dedicated, Message, Missed
from raftkv.client.url import parse_url
from raftkv.errors import InvalidRequest, ReplyError, Unavailable, WatchFailed
from raftkv.objects.machine.journal import Journal
from raftkv.support.slots import slot_of
from raftkv.tls.authority import node_files, write_new_files
from tests.waiting import wait_until

pytestmark = pytest.mark.long

LOW, HIGH = "b", "a"
"""Keys of the home group and of the child."""
KEYS = [b"key%d" % number for number in range(40)]


@pytest.fixture
def client(two_groups):
    with raftkv.connect(two_groups.url, timeout=30) as client:
        yield client


@pytest.mark.parametrize("seeds", ["n1", "n2", "n3", "n4", "n4,n1", "n1,n2,n3,n4?discover=no"])
def test_any_seed_leads_to_all_keys(two_groups, seeds):
    """Single commands, pipelines and the commands for all keys work from any group."""
    names, mark, query = seeds.partition("?")
    url = "raftkv://" + ",".join(map(two_groups.address, names.split(","))) + mark + query
    with raftkv.connect(url, timeout=30) as client:
        assert (client.incr(HIGH), client.incr(LOW)) == (1, 1)
        pipeline = client.pipeline().dbsize().flushdb()
        for key in KEYS:
            pipeline.get(key).incr(key).get(key)
        assert pipeline.dbsize().execute() == [2, True, *[None, 1, b"1"] * 40, 40]
        assert sorted(client.keys()) == sorted(client.scan_iter(count=7)) == sorted(KEYS)


def test_groups_are_pinned(two_groups, client):
    """A view of one group sees only its keys, and closing it leaves the client open."""
    client.set(HIGH, 1)
    groups = client.groups()
    assert [*groups] == [*two_groups.groups] == [one.name for one in client.shards().groups]
    assert [view.shards().group for view in groups.values()] == [*groups]
    assert [view.dbsize() for view in groups.values()] == [0, 1]
    with groups["home"] as home, pytest.raises(ReplyError) as caught:
        home.incr(HIGH)
    assert caught.value.slot == slot_of(b"a")
    assert client.execute("randomkey") == b"a"


def test_mget_exists_and_delete_take_several_slots(client):
    """The results are those of one group, also within a pipeline. A transaction still needs one slot."""
    client.pipeline().set(LOW, 1).set(HIGH, 2).set("other", 3).execute()
    assert client.mget(HIGH, "missing", LOW, HIGH) == [b"2", None, b"1", b"2"]
    assert client.exists(HIGH, "missing", LOW, HIGH) == 3
    with pytest.raises(ReplyError, match=r"^CROSSSLOT"):
        client.transact(lambda t: t.delete(LOW, HIGH))
    assert client.pipeline().delete(LOW, HIGH, LOW).set(HIGH, 4).mget(LOW, HIGH).execute() == [2, True, [None, b"4"]]
    assert client.unlink(HIGH, "other") == 2


def test_several_slots_are_refused(client):
    """The error is definite and names the remedy, and nothing is applied."""
    for call in (
        lambda: client.mset({LOW: 1, HIGH: 2}),
        lambda: client.execute("SORT", LOW, "STORE", HIGH),
        lambda: client.transact(lambda t: t.set(LOW, 1).set(HIGH, 1)),
        lambda: client.transact(lambda t: t.set(LOW, 1), HIGH),
        lambda: client.transact(lambda t: t.set(LOW, 1).dbsize()),
    ):
        with pytest.raises(ReplyError, match=r"^CROSSSLOT.*(hash tag|outside a transaction)"):
            call()
    assert client.dbsize() == 0


def test_transactions_and_scripts(client):
    """They run at the group of their keys. A script's own MOVED does not make it run again."""
    client.transact(lambda t: t.set("{a}1", t.now.get(LOW) or 5).add("INCR", HIGH), HIGH)
    assert client.mget(["{a}1", HIGH]) == [b"5", b"1"]
    with pytest.raises(WatchFailed), client.transaction(HIGH) as transaction:
        transaction.set(HIGH, client.incr(HIGH) + 7)
    sha = client.script_load("return redis.call('incr', KEYS[1])")
    assert [client.evalsha(sha, 1, key) for key in (LOW, HIGH)] == [1, 3]
    client.script_flush()
    assert client.register_script("return redis.call('incr', KEYS[1])")([HIGH]) == 4
    assert client.script_exists(sha) == [False]
    for slot in (slot_of(b"a"), slot_of(b"b")):
        with pytest.raises(ReplyError):
            client.eval(f"redis.call('incr', KEYS[1]) return redis.error_reply('MOVED {slot} h:1')", 1, HIGH)
    assert client.get(HIGH) == b"6"


def test_keys_in_any_position(client):
    """`execute` finds the keys of subcommands and streams, and shard channels."""
    client.execute("XGROUP", "CREATE", HIGH, "g", "$", "MKSTREAM")
    client.execute("XADD", HIGH, "1-1", "f", "v")
    assert b"a" in client.execute("XREADGROUP", "GROUP", "g", "c", "STREAMS", HIGH, ">")
    assert client.execute("MEMORY", "USAGE", HIGH) > 0
    assert client.execute("SPUBLISH", HIGH, "m") == 0
    for malformed in (["GET"], ["NOSUCH"], ["OBJECT", "ENCODING"], ["SCAN", "x"], ["RAFTKV.EXEC", "0", "0"]):
        with pytest.raises(ReplyError):
            client.execute(*malformed)


def test_other_databases_are_at_home(two_groups, client):
    """They have no slots, also for a client that starts at the child. FLUSHALL still reaches every group."""
    client.set(HIGH, 0)
    with raftkv.connect(f"raftkv://{two_groups.address('n3')}/2", timeout=30) as other:
        other.mset({LOW: 1, HIGH: 2})
        assert other.dbsize() == 2
        other.flushall()
        assert other.dbsize() == client.dbsize() == 0


def test_balanced_session_reads(client):
    """Each group has its own position, so a read sees the client's writes at any node."""
    view = client.reading("session").spreading("round-robin")
    for number in range(1, 7):
        assert (view.incr(LOW), view.incr(HIGH)) == (number, number)
        assert [view.get(HIGH), *view.pipeline().get(LOW).get(HIGH).execute()] == [b"%d" % number] * 3


def test_users_change_in_all_groups(two_groups, client):
    """A user who may run only two commands follows the map."""
    client.execute("ACL", "SETUSER", "narrow", "on", ">secret", "~*", "+incrby", "+incr", "+dbsize")
    try:
        with raftkv.connect(two_groups.url, username="narrow", password="secret", timeout=30) as narrow:
            assert (narrow.incr(HIGH), narrow.execute("INCR", LOW), narrow.dbsize()) == (1, 1, 2)
    finally:
        assert client.execute("ACL", "DELUSER", "narrow") == 1
    assert [view.execute("ACL", "USERS") for view in client.groups().values()] == [[b"default"]] * 2


def test_a_forked_child_has_its_own_sessions(client):
    """Parent and child share no sequence numbers at any group."""

    def write():
        return client.pipeline().incr(LOW).incr(HIGH).execute(), client.incr(HIGH)

    write()
    if (pid := os.fork()) == 0:
        try:
            write()
        finally:
            os._exit(0)
    os.waitpid(pid, 0)
    assert write() == ([3, 5], 6)


def test_asyncio(two_groups):
    """It routes alike. A subscription has the notifications of both groups, and a published message once."""

    async def main():
        async with raftkv.connect_async(f"raftkv://{two_groups.address('n3')}", timeout=30) as client:
            await client.execute("CONFIG", "SET", "notify-keyspace-events", "E$")
            async with client.subscribe(patterns="*") as events:
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(events.get(), 0.05)
                await client.publish("news", "once")
                await client.pipeline().set(LOW, 1).set(HIGH, 1).execute()
                found = [await events.get(30) for _ in range(3)]
                assert {one.data for one in found if isinstance(one, Message)} == {b"once", b"a", b"b"}
                assert await events.get(0.2) is None
            await client.execute("CONFIG", "SET", "notify-keyspace-events", "")
            async with client.transaction(HIGH) as transaction:
                transaction.incr(HIGH)
            assert await asyncio.gather(client.get(HIGH), client.dbsize()) == [b"2", 2]
            assert [await view.dbsize() for view in (await client.groups()).values()] == [1, 1]
            await client.hset("{a}dict", "k", 1)
            assert await raftkv.aio.ReplicatedDict(client, "{a}dict").at(timedelta(0)) == {"k": 1}

    asyncio.run(main())


def test_a_dedicated_connection(two_groups):
    """It starts at its seed's group, and takes transactions, blocking commands and shard channels to theirs."""
    with closing(Dedicated(parse_url(f"raftkv://{two_groups.address('n3')}?timeout=30"))) as shell:

        def say(lines):
            return [shell.say(*line.split()) for line in lines.split(b",")]

        shell.reach()
        assert str(shell.address) in map(two_groups.address, ["n3", "n4"])
        assert say(b"incr a,incr b,dbsize") == [1, 1, 2]
        assert say(b"multi,incr b,exec,watch a,multi,incr a,exec")[2::4] == [[2], [2]]
        assert say(b"select 1,incr b,select 0,get b")[1::2] == [1, b"2"]
        assert say(b"rpush {b}l x,blpop {b}l 1,ssubscribe a") == [1, [b"{b}l", b"x"], [b"ssubscribe", b"a", 1]]


def test_a_refused_command_aborts_a_dedicated_transaction(two_groups):
    """The node has queued only the other commands, which must not be applied without it."""
    with closing(Dedicated(parse_url(f"{two_groups.url}?timeout=30"))) as shell:
        shell.say(b"MULTI")
        shell.say(b"INCR", b"a")
        with pytest.raises(InvalidRequest):
            shell.say(b"FLUSHDB")
        assert shell.say(b"EXEC").code == "EXECABORT"
        assert [shell.say(*line.split()) for line in (b"MULTI", b"INCR a", b"EXEC")][-1] == [1]


def test_a_machines_snapshots_stay_in_its_slot(client):
    """Replacing one takes a transaction of four keys."""
    journal = Journal(client, "{a}machine")
    for state in b"first", b"second":
        assert journal.save(journal.append({"call": b""}, 30), state)
    assert [view.dbsize() for view in client.groups().values()] == [0, 3]


@pytest.mark.exhaustive
def test_tls_two_splits_and_home_down(make_sharded, tmp_path):
    """A reader at a follower survives `enable`. Later the other groups serve keys and messages without home."""
    write_new_files(tmp_path / "tls", node_files(["127.0.0.1"]))
    cert, key, ca = (str(tmp_path / "tls" / name) for name in ("node.crt", "node.key", "ca.crt"))
    cluster = make_sharded(2, ("--tls-cert", cert, "--tls-key", key, "--tls-ca", ca, "--tls-optional"), enable=False)
    follower = cluster.address("n2" if cluster.leader() == "n1" else "n1")
    with (
        raftkv.connect(f"raftkvs://{follower}?discover=no", tls_ca=ca, timeout=30) as reader,
        raftkv.connect(f"raftkvs://{follower}", tls_ca=ca, timeout=30) as client,
    ):
        assert reader.get(LOW) is None
        client.mset(dict.fromkeys(KEYS, 1))
        cluster.enable()
        assert reader.pipeline().get(LOW).incr(LOW).execute() == [None, 1]
        cluster.split(1, cluster.split(1))
        assert (client.incr(HIGH), client.dbsize(), len([*client.scan_iter()])) == (1, 42, 42)
        with client.subscribe("news", timeout=3) as events:
            cluster.kill("n1", "n2")
            assert isinstance(events.get(30), Missed)
            client.publish("news", "on")
            assert events.get(30).data == b"on"
        with pytest.raises(Unavailable, match="home"):
            client.within(1).flushall()
        assert len(client.within(4).groups()) == 3
    with raftkv.connect(f"raftkvs://{cluster.address('n3')}", tls_ca=ca, timeout=30) as late:
        late.transact(lambda transaction: transaction.add("INCR", HIGH))
        assert late.get(HIGH) == b"2"


@pytest.mark.parametrize("name", [LOW, HIGH])
def test_a_cancelled_get_takes_nothing_later_in_either_group(two_groups, client, name):
    """A new client begins at its seed's group, and reaches the other one through a second connection."""

    def blocked():
        return sum(b"blocked_clients:0" not in group.info("clients") for group in client.groups().values())

    async def main():
        async with raftkv.connect_async(f"raftkv://{two_groups.address('n1')}", timeout=30) as fresh:
            jobs = raftkv.aio.ReplicatedQueue(fresh, name)
            getting = asyncio.create_task(jobs.get(timeout=3600))
            await asyncio.to_thread(wait_until, "the wait", blocked)
            getting.cancel()
            await asyncio.to_thread(wait_until, "its withdrawal", lambda: not blocked())
            await jobs.put(1)
            assert await jobs.get() == 1

    asyncio.run(main())
