"""Redis's features in a sharded cluster, over RESP. The keys b and c are at home, and a and d in the child."""

import shutil
import subprocess
from contextlib import ExitStack

import pytest
import redis
from redis.sentinel import Sentinel

from raftkv.errors import ReplyError
from raftkv.support.slots import HOME_SLOT, slot_of
from tests.server.lua.libraries import library

pytestmark = pytest.mark.long


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


@pytest.fixture
def leaders(two_groups):
    return [two_groups.leader(group) for group in two_groups.groups]


@pytest.fixture
def home(two_groups, leaders, stack):
    return stack.enter_context(two_groups.connect(leaders[0]))


@pytest.fixture
def child(two_groups, leaders, stack):
    return stack.enter_context(two_groups.connect(leaders[1]))


def do(connection, *lines):
    """Return the last reply, or the code of its error."""
    for line in lines:
        try:
            reply = connection.call(*line.split())
        except ReplyError as error:
            reply = error.code
    return reply


def send(cluster, name, stack, line):
    """Return a new connection that has sent `line`, without reading the reply."""
    connection = cluster.redis(name).connection_pool.make_connection()
    stack.callback(connection.disconnect)
    connection.send_command(*line.split())
    return connection


def subscribe(cluster, name, stack, line):
    connection = send(cluster, name, stack, line)
    assert connection.read_response()[-1] == 1
    return connection


def test_every_node_gives_the_same_map_and_redirects_to_the_leaders(two_groups, leaders):
    """A node has the same id in the replies of all groups."""
    cluster = two_groups
    ids = {cluster.address(name): cluster.call(name, "CLUSTER", "MYID") for name in cluster.names}
    assert len(set(ids.values())) == 4
    for name in cluster.names:
        cluster.wait("all replicas", lambda name=name: [*map(len, cluster.call(name, "CLUSTER", "SLOTS"))] == [4, 4])
        slots = cluster.call(name, "CLUSTER", "SLOTS")
        assert [shard[:2] for shard in slots] == [[0, 8191], [8192, 16383]]
        assert [shard[2][2] for shard in slots] == [ids[cluster.address(leader)] for leader in leaders]
        assert {f"{node[0].decode()}:{node[1]}": node[2] for shard in slots for node in shard[2:]} == ids
        assert b"cluster_known_nodes:4\r\ncluster_size:2" in cluster.call(name, "CLUSTER", "INFO")
        assert {b"redis_mode:cluster", b"cluster_enabled:1"} <= {*cluster.call(name, "INFO").split()}
        for key, leader in zip((b"b", b"a"), leaders, strict=True):
            if name != leader:
                with pytest.raises(ReplyError, match=f"{slot_of(key)} {cluster.address(leader)}$"):
                    cluster.call(name, "GET", key)


def test_a_command_or_transaction_uses_one_slot(home):
    """A refused one writes nothing, even if its group owns all its slots."""
    assert do(home, "MSET b 1 c 1") == "CROSSSLOT"
    assert do(home, "MULTI", "SET b 1", "SET c 1", "EXEC") == "CROSSSLOT"
    assert do(home, "WATCH c", "MULTI", "SET b 1", "EXEC") == "CROSSSLOT"
    assert do(home, "MULTI", "SET b 1", "SET a 1", "EXEC") == "EXECABORT"
    assert do(home, "DBSIZE") == 0
    assert do(home, "WATCH b", "MULTI", "MSET b 1 {b}2 2", "INCR b", "EXEC") == [b"OK", 2]


def test_a_script_stays_in_its_slot_and_its_group(home, child):
    """An undeclared key of another slot rolls it back. Each group has its own cache."""
    sha = do(home, "SCRIPT LOAD redis.call('incr',KEYS[1]);return(redis.pcall('incr',ARGV[1]))").decode()
    assert [do(home, f"EVALSHA {sha} 1 b {other}") for other in ("{b}2", "c", "a")] == [1, "ERR", "ERR"]
    assert do(home, "GET b") == b"1"
    assert [do(node, f"EVALSHA {sha} 1 a a") for node in (home, child)] == ["MOVED", "NOSCRIPT"]


def test_other_databases_are_at_home(home, child):
    """They ignore slots, and exchange no keys with database 0."""
    do(home, "SET b 1")
    assert [do(home, line) for line in ("SWAPDB 0 1", "MOVE b 1", "COPY b b DB 1")] == ["ERR"] * 3
    assert do(home, "SELECT 1", "MSET a 1 b 2", "MOVE a 2", "SWAPDB 1 2", "MGET a b") == [b"1", None]
    assert do(home, "MULTI", "INCR a", "INCR b", "EXEC") == [2, 1]
    assert do(child, "SELECT 1", "DBSIZE") == "MOVED"
    with pytest.raises(ReplyError, match=f"{HOME_SLOT} 127"):
        child.call("SET", "a", "1")


def test_plain_and_sentinel_clients_work_in_other_databases(two_groups, home):
    """In database 0 they see MOVED."""
    name = do(home, "SENTINEL MASTERS")[0][1].decode()
    for node in two_groups.groups["home"]:
        host, port = two_groups.address(node).split(":")
        sentinel = Sentinel([(host, int(port))])
        with redis.Redis(host, int(port), db=1) as plain, sentinel.master_for(name, db=1) as master:
            plain.mset({"a": node, "b": node})
            assert master.mget("a", "b") == [node.encode()] * 2
        with sentinel.master_for(name) as master, pytest.raises(redis.exceptions.MovedError):
            master.get("a")
        sentinel.sentinels[0].close()


def test_a_message_reaches_every_node_once(two_groups, stack):
    """Each publisher's messages keep their order, so a duplicate would come before its next one."""
    listeners = [subscribe(two_groups, name, stack, "SUBSCRIBE news") for name in two_groups.names]
    forms = ("PUBLISH news {}", "EVAL redis.call('publish','news','{}') 0", "MULTI|PUBLISH news {}|EXEC")
    for name in two_groups.names:
        publisher = stack.enter_context(two_groups.connect(name))
        assert do(publisher, "PUBSUB NUMSUB news") == [b"news", 1]
        for number, form in enumerate(forms):
            do(publisher, *form.format(f"{name}-{number}").split("|"))
            assert [one.read_response()[2] for one in listeners] == [f"{name}-{number}"] * 4


def test_shard_channels_and_notifications_stay_in_their_group(two_groups, home, child, stack):
    """Any node of the owning group serves their subscribers."""
    assert do(home, "SSUBSCRIBE a") == do(home, "SPUBLISH a m") == "MOVED"
    listeners = [subscribe(two_groups, name, stack, "SSUBSCRIBE a") for name in ("n3", "n4")]
    assert do(child, "SPUBLISH a m") == 2
    assert [one.read_response() for one in listeners] == [["smessage", "a", "m"]] * 2
    events = subscribe(two_groups, "n1", stack, "SUBSCRIBE __keyevent@0__:set")
    for node, key in ((child, "a"), (home, "b")):
        stack.callback(node.call, "CONFIG", "SET", "notify-keyspace-events", "")
        do(node, "CONFIG SET notify-keyspace-events EA", f"SET {key} 1")
    assert events.read_response()[2] == "b"


@pytest.mark.skipif(not shutil.which("redis-cli"), reason="redis-cli is not installed")
def test_redis_cli_checks_the_cluster_and_cannot_change_it(two_groups, home, child):
    """Resharding fails with advice, and leaves nothing to fix."""

    def manage(*words):
        command = ["redis-cli", "--cluster", words[0], two_groups.address("n1"), *words[1:], "--cluster-yes"]
        done = subprocess.run(command, input="", capture_output=True, text=True, timeout=45, check=False)
        return done.returncode, done.stdout + done.stderr

    do(home, "SET b 1")
    source, target = (do(node, "CLUSTER MYID").decode() for node in (home, child))
    code, output = manage("reshard", "--cluster-from", source, "--cluster-to", target, "--cluster-slots", "4000")
    assert (code, "raftkv shard split" in output) == (1, True), output[-500:]
    for action in ("fix", "check"):
        code, output = manage(action)
        assert (code, "1 keys in 2 masters" in output, "All 16384 slots covered" in output) == (0, True, True), output
    assert do(home, "GET b") == b"1"


def test_operations_in_progress_follow_a_split(make_sharded, stack):
    """Waiters, watched keys, shard channels, TTLs and scripts follow their slot. Each group lists only its own keys."""
    cluster = make_sharded()
    home, watcher = (stack.enter_context(cluster.connect("n1")) for _ in range(2))
    sha = do(home, "SET a 1 EX 1000", "SET b 1", "SET d 1 PX 1", "SCRIPT LOAD return(7)").decode()
    home.call("FUNCTION", "LOAD", library("return 8"))
    expires = do(home, "CONFIG SET notify-keyspace-events Eg", "PEXPIRETIME a")
    do(watcher, "WATCH a", "MULTI")
    lines = ("BLPOP {b}list 0", "BLPOP {a}list 0", "BLPOP {a}list 0", "BZPOPMIN {a}z 0", "XREAD BLOCK 0 STREAMS {a}s $")
    staying, *moving = (send(cluster, "n1", stack, line) for line in lines)
    lines = ("SSUBSCRIBE b", "SSUBSCRIBE a", "SUBSCRIBE __keyevent@0__:del")
    kept, dropped, deletions = (subscribe(cluster, "n1", stack, line) for line in lines)
    cluster.wait("the waiters", lambda: b"blocked_clients:5" in do(home, "INFO clients"))

    cluster.split()
    child = stack.enter_context(cluster.connect("n2"))
    for waiter in moving:
        with pytest.raises(redis.exceptions.MovedError, match=cluster.address("n2")):
            waiter.read_response()
    with pytest.raises(redis.ConnectionError):
        dropped.read_response()
    assert do(watcher, "EXEC") == "MOVED"
    assert do(child, "PEXPIRETIME a") == pytest.approx(expires, abs=1000)
    assert (do(child, "GET d"), do(child, f"EVALSHA {sha} 1 a"), do(child, "FCALL f 1 a")) == (None, 7, 8)
    for node, key in ((home, b"b"), (child, b"a")):
        assert [do(node, line) for line in ("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY")] == [
            [key],
            [b"0", [key]],
            1,
            key,
        ]
        cluster.wait("the key count", lambda node=node: b"db0:keys=1," in do(node, "INFO keyspace"))

    cluster.wait("the sweep", lambda: cluster.shards("n1").swept is None)
    do(home, "DEL b", "RPUSH {b}list x", "SPUBLISH b m", "PING")
    assert [one.read_response()[-1] for one in (deletions, staying, kept)] == ["b", "x", "m"]
    assert (do(home, "FLUSHALL"), do(child, "GET a")) == (b"OK", b"1")
