"""Local commands get the same replies from a router as from a real redis-server.

The reference is a standalone server, or a cluster-mode one for the commands that need it. Values specific to raftkv are
compared by shape only. Skipped if redis-server is not installed.
"""

import random
import re
import shutil
import socket
from collections.abc import Iterator
from typing import cast

import pytest

from raftkv.kv.commands.connection_specs import SPECS as CONNECTION_SPECS
from raftkv.kv.commands.server_specs import SPECS as SPECS_OF_NODES
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import Failure, Reply, Verbatim
from raftkv.node.router.frontend.commands.cluster import slot_of
from tests.kv.redis_server import RedisServer
from tests.node.router.commands.notation import bare, requests
from tests.node.router.harness import RouterHarness

pytestmark = pytest.mark.skipif(shutil.which("redis-server") is None, reason="redis-server is not installed")

OBJECT_SPECS = [SPECS["memory"], SPECS["object"]]
NODE_SPECS = [
    spec for spec in (*CONNECTION_SPECS, *SPECS_OF_NODES, *OBJECT_SPECS) if not spec.name.startswith("raftkv.")
]


@pytest.fixture(scope="module")
def alone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """A single redis-server."""
    made = RedisServer(tmp_path_factory.mktemp("redis"), "--enable-debug-command", "yes")
    yield made
    made.close()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """A redis-server that is a cluster of one node with all slots."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    with socket.create_server(("127.0.0.1", 0)) as free:
        bus = str(free.getsockname()[1])
    options = ("--port", port, "--bind", "127.0.0.1", "--cluster-enabled", "yes", "--cluster-port", bus)
    made = RedisServer(tmp_path_factory.mktemp("redis"), *options)
    made.ask([b"cluster", b"addslotsrange", b"0", b"16383"])
    yield made
    made.close()


def harness() -> RouterHarness:
    """A leader."""
    made = RouterHarness()
    made.lead()
    return made


ALONE = """
client kill 1:1 | client kill id 0 | client kill id x | client kill type foo | client kill user foo | client kill skipme foo
client kill id | client kill foo bar | client kill addr 1:1 laddr 2:2 id 99999 | client kill type pubsub | client kill type master
client kill | client kill id 1 skipme | client kill id 99999999999999999999 | client kill user default type pubsub
client list type foo | client list id 1 x | client list id | client list foo | client list type | client list type pubsub
client list id 99999 | client list foo bar | client info x | client getname x | client id x
client reply foo | client reply | client reply on | client no-evict foo | client no-evict on | client no-evict OFF | client no-evict
client trackinginfo | client getredir | client caching yes | client caching foo | client tracking off | client tracking foo
client tracking
client help x | client foo | client
auth x | auth default x | auth foo x | auth a b c | auth
wait 0 0 | wait x 0 | wait 0 x | wait 0 -1 | wait -1 0 | wait 1 | wait x x | wait 0 1.5 | wait 99999999999999999999 0
config set foo bar | config set maxmemory | config set save "" | config set timeout 0 foo 2 | config get | config rewrite | config rewrite x
config set timeout 0 timeout 0 | config set timeout 0 save | config resetstat | config resetstat x | config foo | config
config get replicaof | config get slaveof
config get nosuch | config get MAXMEMORY-POLICY | config get timeou? appendfsyn | config get | config set databases 5
latency latest | latency history foo | latency history | latency reset | latency reset a b | latency foo | latency
slowlog get x | slowlog get -2 | slowlog get 1 2 | slowlog foo | slowlog | slowlog reset x
acl whoami | acl users | acl list | acl foo | acl whoami x | acl
time x | lastsave x | reset x | role x | info nosuch | save x | bgrewriteaof x | replicaof no | slaveof
debug foo | debug sleep | debug sleep 0 | debug sleep x | debug set-active-expire 0 | debug reload | debug quicklist-packed-threshold 3
debug | debug set-active-expire
object encoding | object foo x | object | object freq a b | object help x | memory usage | memory foo | memory
memory usage nokey samples -1 | memory usage nokey foo 1 | memory usage nokey samples x | memory usage nokey samples
command count x | command foo | command getkeys get | command getkeys | command getkeys set a b | command getkeys del a b
command getkeys eval s 2 a b c | command getkeys evalsha s 1 a | command getkeys eval s 0
command getkeys eval s x | command getkeys eval s 5 a
command getkeys object encoding k | command getkeys object | command getkeys ping | command getkeys memory usage k samples 3
command getkeys eval x 1 key arg | command getkeys evalsha x 0 arg | command getkeys eval x 2 a | command getkeys zunion 0 a b
command getkeys eval x 2 a b c | command getkeys eval x -1 a | command getkeys eval x y a
command getkeys client id | command getkeys nosuch | command list foo | command list filterby foo x | command info nosuch
command docs nosuch | command help x
config get list-compress-depth | config get set-max-intset-entries | config get hash-max-listpack-entries | config get list-max-ziplist-siz?
config set list-compress-depth -1 | config set list-compress-depth x | config set hash-max-ziplist-value x
config set set-max-intset-entries
config set hash-max-listpack-value -1 | config set hash-max-listpack-entries -1
config set zset-max-listpack-value 9999999999999999999
config set list-max-ziplist-size 2147483648 | config set set-max-intset-entries 07 | config set hash-max-listpack-value 0x10
config set zset-max-ziplist-entries 9223372036854775808 | config set zset-max-listpack-value 64 zset-max-listpack-entries x
config set hash-max-listpack-value 99999999999999999999999b | config set hash-max-listpack-value 1tb | config set set-max-intset-entries 512
function kill | function kill x | function stats | function delete | function foo | function | function load
script exists | script flush x | script flush sync x | script kill
script load
script kill x | script foo | script
pubsub channels | pubsub CHANNELS a b | pubsub shardchannels a | pubsub shardChannels a b | pubsub numsub | pubsub numsub a b
pubsub numpat
pubsub numpat x | pubsub shardnumsub a | pubsub foo | pubsub help x | pubsub
"""

CLUSTER = """
cluster keyslot a | cluster keyslot | cluster keyslot a b | cluster countkeysinslot x | cluster countkeysinslot 16384
cluster countkeysinslot -1 | cluster getkeysinslot 0 -1 | cluster getkeysinslot 16384 1 | cluster getkeysinslot x 1
cluster getkeysinslot 1 x | cluster getkeysinslot 1 | cluster replicas foo | cluster slaves foo | cluster replicas
cluster foo | cluster | cluster info x | cluster myid x | replicaof a b | replicaof no one | slaveof no one
"""


@pytest.mark.parametrize("args", requests(ALONE), ids=lambda args: b" ".join(args).decode())
def test_replies_are_those_of_redis(alone: RedisServer, args: list[bytes]) -> None:
    """What concerns a connection or a node is answered in Redis's words, and so is every mistake."""
    (got,) = harness().do(args)
    assert bare(got) == alone.ask(args)


@pytest.mark.parametrize("args", requests(CLUSTER), ids=lambda args: b" ".join(args).decode())
def test_replies_are_those_of_a_cluster(cluster: RedisServer, args: list[bytes]) -> None:
    """So is what concerns a cluster."""
    (got,) = harness().do(args)
    assert bare(got) == cluster.ask(args)


@pytest.mark.parametrize("name", [spec.name for spec in NODE_SPECS])
def test_the_table_says_what_redis_says(alone: RedisServer, name: str) -> None:
    """Arity, flags, places of keys and tips of these commands are Redis's, also of what is in containers, as far as Redis 7.0 has it."""
    (got,) = harness().do(f"COMMAND INFO {name}")
    ours, theirs = described(got), described(alone.ask([b"command", b"info", name.encode()]))
    later = {"client|no-touch", "client|setinfo"}
    assert {one: told for one, told in ours.items() if one not in later} == {
        one: theirs.get(one) for one in ours if one not in later
    }


def test_every_command_has_the_acl_categories_of_redis(alone: RedisServer) -> None:
    """COMMAND INFO lists the same categories, in the same order, for each command and subcommand that Redis has."""

    def categories(reply: Reply) -> dict[object, object]:
        entries = cast("list[list[Reply]]", reply)
        inner = {name: found for entry in entries for name, found in categories(entry[9]).items()}
        return {entry[0]: bare(entry[6]) for entry in entries} | inner

    ours, theirs = categories(harness().do("COMMAND")[0]), categories(alone.ask([b"command"]))
    shared = ours.keys() & theirs.keys()
    assert len(shared) > 300
    assert {name: ours[name] for name in shared} == {name: theirs[name] for name in shared}


def described(reply: Reply) -> dict[str, object]:
    """By the name of a command and of each that it contains: what COMMAND INFO says of it, up to its keys and then its tips."""
    told: dict[str, object] = {}
    assert isinstance(reply, list)
    for entry in reply:
        assert isinstance(entry, list)
        name, flags, inside = bare(entry[0]), bare(entry[2]), entry[9]
        assert isinstance(name, bytes)
        assert isinstance(flags, list)
        assert isinstance(inside, list)
        tips = bare(entry[7])
        assert isinstance(tips, list)
        told[name.decode()] = (entry[1], sorted(map(str, flags)), entry[3:6], sorted(map(str, tips)))
        told.update(described(inside))
    return told


def test_slots_are_those_of_redis(cluster: RedisServer) -> None:
    """Keys with and without braces are in the slot that Redis says."""
    rng = random.Random(1)
    keys = [b"", b"{}", b"{}a", b"a{b}c", b"{a", b"a}", b"{{a}}", b"}{", b"{a}{b}", b"a{}{b}", b"\xff{\x00}"]
    keys += [bytes(rng.choices(b"ab{}", k=rng.randint(0, 8))) for _ in range(200)]
    assert [slot_of(key) for key in keys] == [cluster.ask([b"cluster", b"keyslot", key]) for key in keys]


def test_a_connection_is_described_as_by_redis(alone: RedisServer) -> None:
    """CLIENT INFO and CLIENT LIST have Redis's fields in Redis's order, and then the library, as Redis has since 7.2."""
    made = harness()
    for args in (
        [b"client", b"info"],
        [b"client", b"list"],
        [b"client", b"list", b"id", b"1"],
        [b"client", b"list", b"type", b"normal"],
    ):
        expected = alone.ask(args)
        (got,) = made.do(args)
        assert isinstance(got, Verbatim)
        if isinstance(expected, bytes) and expected:
            assert fields(got.text) == [*fields(expected), "lib-name", "lib-ver"]
        assert got.text.endswith(b"\n")


def fields(text: bytes) -> list[str]:
    """The names of the fields of the first line."""
    return [field.partition("=")[0] for field in text.decode().splitlines()[0].split(" ")]


def test_info_has_names_of_redis(alone: RedisServer) -> None:
    """Every field of the sections that Redis has too is one of Redis's, in the same section, but for the version of this program."""
    expected = sections(alone.ask([b"info", b"everything"]))
    (got,) = harness().do("INFO everything")
    ours = sections(bare(got))
    assert ours.pop("Raft")
    del ours["Errorstats"], ours["Keyspace"], ours["Commandstats"]
    for title, names in ours.items():
        assert names - {"raftkv_version"} <= expected[title], title
    replication = {"role", "connected_slaves", "master_replid", "master_repl_offset"}
    assert replication <= ours["Replication"]


def test_commands_are_counted_as_by_redis(alone: RedisServer) -> None:
    """INFO commandstats matches Redis for successful, failed and rejected calls, except for the times."""
    made = harness()
    asked = [
        "CONFIG RESETSTAT",
        "PING",
        "ping a",
        "GET",
        "NOSUCH",
        "CLIENT GETNAME",
        "CLIENT NOSUCH",
        "CONFIG SET nosuch 1",
    ]
    asked += ["SELECT x", "EXEC", "CONFIG", "CLIENT KILL ID x"]
    asked += ["MULTI", "SET a 1", "DISCARD", "MULTI", "SET a 1", "SET a", "SET a 2", "EXEC"]
    asked += ["MULTI", "SET a 1", "LPUSH a 1", "GET a", "PING", "EXEC"]
    asked += ["WATCH a", "DEL a", "MULTI", "INCR a", "EXEC"]
    for line in asked:
        made.do(line)
        while len(made.replica.log) > made.replica.applied_index or made.replica.contexts:
            made.commit()
            made.confirm()
        alone.ask(line.encode().split())
    (got,) = made.do("INFO commandstats")
    ours, theirs = (
        re.sub(r"usec=\d+,usec_per_call=\d+\.\d\d", "", text.decode())
        for text in texts(got, alone.ask([b"info", b"commandstats"]))
    )
    assert sorted(ours.splitlines()) == sorted(theirs.splitlines())


def texts(*replies: Reply) -> list[bytes]:
    """The texts of replies to INFO."""
    return [reply for reply in map(bare, replies) if isinstance(reply, bytes)]


def sections(text: Reply) -> dict[str, set[str]]:
    """The names of the fields of each section of INFO."""
    assert isinstance(text, bytes)
    found: dict[str, set[str]] = {}
    for part in re.split(r"^# ", text.decode(), flags=re.MULTILINE)[1:]:
        title, *lines = part.splitlines()
        found[title] = {line.partition(":")[0] for line in lines if line}
    return found


def test_the_cluster_is_described_as_by_redis(cluster: RedisServer) -> None:
    """CLUSTER INFO has Redis's fields; NODES, SLOTS and SHARDS have Redis's shape."""
    made = harness()
    (info, nodes, slots, shards) = map(
        bare, made.do("CLUSTER INFO", "CLUSTER NODES", "CLUSTER SLOTS", "CLUSTER SHARDS")
    )
    assert isinstance(info, bytes)
    assert isinstance(nodes, bytes)
    told = cluster.ask([b"cluster", b"info"])
    assert isinstance(told, bytes)
    assert [line.partition(b":")[0] for line in info.splitlines()] == [
        line.partition(b":")[0] for line in told.splitlines()
    ][:9]
    line = rb"[0-9a-f]{40} \S*:\d+@\d+ myself,master - 0 0 \d+ connected 0-16383\n"
    for text in (nodes, cluster.ask([b"cluster", b"nodes"])):
        assert isinstance(text, bytes)
        assert re.fullmatch(line, text)
    assert shape(slots) == shape(cluster.ask([b"cluster", b"slots"]))
    assert shape(shards) == shape(cluster.ask([b"cluster", b"shards"]))


def shape(reply: Reply) -> object:
    """The types in a reply, and the names of what is in its maps."""
    if isinstance(reply, list):
        return [shape(item) for item in reply]
    return reply if isinstance(reply, bytes) and re.fullmatch(rb"[a-z-]+", reply) else type(reply)


VALUES = [
    b"",
    b"0",
    b"-1",
    b"007",
    b"12345678901234567890",
    b"9223372036854775807",
    b"9223372036854775808",
    b"1.5",
    b"a" * 44,
    b"a" * 45,
]


@pytest.mark.parametrize("value", VALUES, ids=lambda value: value[:22].decode())
def test_strings_are_kept_as_by_redis(alone: RedisServer, value: bytes) -> None:
    """OBJECT ENCODING and REFCOUNT of a string that was written in one piece are Redis's; so are their replies without a key, and what is
    answered to FREQ."""
    made = harness()
    made.ask([b"set", b"k", value])
    made.flush()
    made.commit()
    alone.ask([b"set", b"k", value])
    for args in (
        [b"encoding", b"k"],
        [b"refcount", b"k"],
        [b"freq", b"k"],
        [b"encoding", b"no"],
        [b"idletime", b"no"],
        [b"freq", b"no"],
    ):
        made.ask([b"object", *args])
        made.flush()
        made.confirm()
        assert made.answers()[-1] == alone.ask([b"object", *args]), args
    made.ask([b"memory", b"usage", b"k"], [b"memory", b"usage", b"no"], [b"object", b"idletime", b"k"])
    made.flush()
    made.confirm()
    size, none, refused = made.answers()[-3:]
    assert isinstance(size, int)
    assert len(value) < size < len(value) + 100
    assert none is None
    assert refused == Failure("ERR", "idle times are not tracked")


TUNING = """
config set hash-max-ziplist-value 1kb | config get hash-max-*-value | config set hash-max-listpack-value 10gB set-max-intset-entries 9
config get hash-max-*-value set-max-* | config set list-max-listpack-size -2147483648 | config get list-max-*
config set zset-max-listpack-entries 7 list-compress-depth x | config get zset-max-listpack-entries | config set zset-max-listpack-entries 7
config get zset-max-ziplist-entries | config set hash-max-listpack-value 64 set-max-intset-entries 512 list-max-ziplist-size -2
"""


def test_encoding_parameters_can_be_set(alone: RedisServer) -> None:
    """CONFIG SET of parameters on how small collections are kept is remembered, under both of their names; one bad value sets none."""
    made = harness()
    for args in requests(TUNING):
        (got,) = made.do(args)
        expected = alone.ask(args)
        if isinstance(expected, list):  # parameters come in any order
            assert sorted(cast("list[bytes]", bare(got))) == sorted(cast("list[bytes]", expected)), args
        else:
            assert got == expected, args


@pytest.mark.parametrize("digits", [20, 127, 128, 5_000])
@pytest.mark.parametrize("name", ["hash-max-listpack-value", "hash-max-listpack-entries"])
def test_a_number_of_any_length_is_refused_as_by_redis(alone: RedisServer, name: str, digits: int) -> None:
    args = [b"config", b"set", name.encode(), b"9" * digits]
    (got,) = harness().do(args)
    assert got == alone.ask(args)
