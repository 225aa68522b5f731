"""Local commands give the replies and errors of Redis 7.0.15."""

import random
from collections.abc import Sequence

import pytest

from raftkv.codec.resp import encode_replies
from raftkv.errors import Busy, InvalidRequest, Unavailable
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import OK, Failure, Reply, Simple, Verbatim
from raftkv.node.router.frontend.commands.info import human
from raftkv.node.router.frontend.transactions import NAMES
from raftkv.node.router.interfaces import NodeFacts, PeerFacts
from raftkv.raft.ready import Role
from tests.node.router.harness import RouterHarness
from tests.scale import scaled

PONG = Simple("PONG")


def err(message: str, code: str = "ERR") -> Failure:
    """An error reply."""
    return Failure(code, message)


def hello(proto: int = 2, role: bytes = b"master", cluster: bytes = b"") -> dict[Reply, Reply]:
    """What HELLO answers on connection 1."""
    return {
        b"server": b"redis",
        b"version": b"7.0.15",
        b"proto": proto,
        b"id": 1,
        b"mode": b"standalone",
        b"role": role,
        b"modules": [],
        b"cluster": cluster,
        b"machine_version": 1,
        b"ephemeral": b"",
        b"group": b"home",
        b"embedded": 1,
    }


BAD_NAME = err("Client names cannot contain spaces, newlines or special characters.")
BAD_PROTOCOL = err("Protocol version is not an integer or out of range")

EXCHANGES: list[tuple[list[bytes], Reply]] = [
    ([b"PING"], PONG),
    ([b"ping", b"a"], b"a"),
    ([b"PING", b"a", b"b"], err("wrong number of arguments for 'ping' command")),
    ([b"ECHO", b"a\r\nb"], b"a\r\nb"),
    ([b"ECHO"], err("wrong number of arguments for 'echo' command")),
    ([b"SELECT", b"0"], OK),
    ([b"SELECT", b"16"], err("DB index is out of range")),
    ([b"SELECT", b"-1"], err("DB index is out of range")),
    ([b"SELECT", b"x"], err("value is not an integer or out of range")),
    ([b"SELECT", b"99999999999999999999"], err("value is not an integer or out of range")),
    ([b"SELECT", b"99999999999"], err("value is out of range, value must between -2147483648 and 2147483647")),
    ([b"SELECT"], err("wrong number of arguments for 'select' command")),
    ([b"HELLO"], hello()),
    ([b"HELLO", b"2"], hello()),
    ([b"HELLO", b"3"], hello(3)),
    ([b"HELLO", b"4"], err("unsupported protocol version", "NOPROTO")),
    ([b"HELLO", b"x"], BAD_PROTOCOL),
    ([b"HELLO", b"03"], BAD_PROTOCOL),
    ([b"HELLO", b"3", b"FOO"], err("Syntax error in HELLO option 'FOO'")),
    ([b"HELLO", b"3", b"SETNAME"], err("Syntax error in HELLO option 'SETNAME'")),
    ([b"HELLO", b"3", b"AUTH", b"default"], err("Syntax error in HELLO option 'AUTH'")),
    ([b"HELLO", b"3", b"auth", b"default", b"x", b"setname", b"me"], hello(3)),
    (
        [b"HELLO", b"3", b"AUTH", b"alice", b"x"],
        err("invalid username-password pair or user is disabled.", "WRONGPASS"),
    ),
    ([b"HELLO", b"3", b"SETNAME", b"a b"], BAD_NAME),
    ([b"CLIENT"], err("wrong number of arguments for 'client' command")),
    ([b"CLIENT", b"FOO"], err("unknown subcommand 'FOO'. Try CLIENT HELP.")),
    ([b"CLIENT", b"foo", b"a"], err("unknown subcommand 'foo'. Try CLIENT HELP.")),
    ([b"CLIENT", b"ID"], 1),
    ([b"CLIENT", b"ID", b"x"], err("wrong number of arguments for 'client|id' command")),
    ([b"CLIENT", b"GETNAME"], None),
    ([b"CLIENT", b"GETNAME", b"x"], err("wrong number of arguments for 'client|getname' command")),
    ([b"CLIENT", b"SETNAME", b"me"], OK),
    ([b"CLIENT", b"SETNAME"], err("wrong number of arguments for 'client|setname' command")),
    ([b"CLIENT", b"SETNAME", b"a b"], BAD_NAME),
    ([b"CLIENT", b"SETNAME", b"\xc3\xa9"], BAD_NAME),
    ([b"CLIENT", b"SETINFO", b"lib-name", b"redis-py"], OK),
    ([b"CLIENT", b"SETINFO", b"LIB-VER", b"5.0"], OK),
    ([b"CLIENT", b"SETINFO", b"lib-foo", b"x"], err("Unrecognized option 'lib-foo'")),
    (
        [b"CLIENT", b"SETINFO", b"lib-name", b"a b"],
        err("lib-name cannot contain spaces, newlines or special characters."),
    ),
    ([b"READONLY"], OK),
    ([b"READWRITE"], OK),
    ([b"READONLY", b"x"], err("wrong number of arguments for 'readonly' command")),
    ([b"ROLE"], [b"master", 0, []]),
    ([b"ROLE", b"x"], err("wrong number of arguments for 'role' command")),
    ([b"COMMAND", b"COUNT"], len(SPECS)),
    ([b"COMMAND", b"COUNT", b"a"], err("wrong number of arguments for 'command|count' command")),
    ([b"COMMAND", b"FOO"], err("unknown subcommand 'FOO'. Try COMMAND HELP.")),
    ([b"COMMAND", b"GETKEYS"], err("wrong number of arguments for 'command|getkeys' command")),
    ([b"COMMAND", b"GETKEYS", b"get"], err("wrong number of arguments for 'command|getkeys' command")),
    ([b"COMMAND", b"GETKEYS", b"SET", b"a", b"b"], [b"a"]),
    ([b"COMMAND", b"GETKEYS", b"del", b"a", b"b"], [b"a", b"b"]),
    ([b"COMMAND", b"GETKEYS", b"sort", b"a", b"store", b"x", b"desc", b"STORE", b"b"], [b"a", b"b"]),
    ([b"COMMAND", b"GETKEYS", b"nosuch", b"a"], err("Invalid command specified")),
    ([b"COMMAND", b"GETKEYS", b"ping", b"a"], err("The command has no key arguments")),
    ([b"COMMAND", b"GETKEYS", b"get", b"a", b"b"], err("Invalid number of arguments specified for command")),
    ([b"COMMAND", b"LIST", b"FOO"], err("syntax error")),
    ([b"COMMAND", b"LIST", b"FILTERBY", b"FOO", b"x"], err("syntax error")),
    ([b"COMMAND", b"LIST", b"FILTERBY", b"MODULE", b"x"], []),
    ([b"COMMAND", b"LIST", b"FILTERBY", b"PATTERN", b"read*"], [b"readonly", b"readwrite"]),
    ([b"COMMAND", b"LIST", b"FILTERBY", b"ACLCAT", b"nosuch"], []),
    ([b"COMMAND", b"DOCS", b"nosuch"], {}),
    ([b"INFO", b"nosuch"], Verbatim(b"")),
]


@pytest.mark.parametrize(("request_", "reply"), EXCHANGES, ids=lambda value: repr(value)[:60])
def test_replies_are_redis_own(request_: list[bytes], reply: Reply) -> None:
    """Each request is answered as Redis 7.0.15 answers it."""
    harness = RouterHarness()
    harness.lead()
    assert harness.do(request_) == [reply]


def test_every_command_of_a_connection_is_attended_to() -> None:
    """The command table and the local dispatcher have the same commands and subcommands."""
    harness = RouterHarness()
    named = {name: spec for name, spec in SPECS.items() if spec.kind is Kind.CONNECTION}
    assert harness.router.front_end.dispatcher.local.commands.names | harness.router.pubsub.names | NAMES == set(named)
    inside = {f"{name}|{one.name}" for name, spec in named.items() for one in spec.subcommands if one.name != "help"}
    inside -= {
        f"function|{name}" for name in ("delete", "dump", "flush", "list", "load", "restore")
    }  # the state has these
    inside -= {"script|exists", "script|flush", "script|load"}
    assert {name for name in harness.router.front_end.dispatcher.local.commands.full_names if "|" in name} == inside


def test_the_name_of_a_connection() -> None:
    """CLIENT SETNAME and HELLO SETNAME name the connection, for itself only; an empty name is none."""
    harness = RouterHarness()
    harness.router.open(2, "")
    harness.lead()
    assert harness.do("CLIENT SETNAME me", "CLIENT GETNAME") == [OK, b"me"]
    assert harness.do("CLIENT GETNAME", connection=2) == [None]
    assert harness.do("HELLO 3 SETNAME you", "CLIENT GETNAME")[1] == b"you"
    assert harness.do([b"CLIENT", b"SETNAME", b""], "CLIENT GETNAME") == [OK, None]


def test_a_hello_that_fails_changes_no_protocol() -> None:
    """An error in an option leaves the version as it was, although options before it have taken effect, as in Redis."""
    harness = RouterHarness()
    harness.lead()
    replies = harness.do("HELLO 3 SETNAME me FOO", "CLIENT GETNAME")
    assert replies == [err("Syntax error in HELLO option 'FOO'"), b"me"]
    assert {protocol for _, _, protocol, _ in harness.deliveries} == {2}


def test_command_shows_the_table() -> None:
    """COMMAND, COMMAND INFO and COMMAND LIST agree with the table, in Redis's shape."""
    harness = RouterHarness()
    harness.lead()
    everything, some, names = harness.do("COMMAND", "COMMAND INFO get nosuch set", "COMMAND LIST")
    assert isinstance(everything, list)
    assert isinstance(some, list)
    assert isinstance(names, list)
    assert [name for name in names if isinstance(name, bytes) and b"|" not in name] == [name.encode() for name in SPECS]
    assert b"client|id" in names
    assert len(everything) == len(SPECS)
    get = [b"get", 2, [Simple("readonly"), Simple("fast")], 1, 1, 1]
    assert isinstance(some[0], list)
    assert some[0][:6] == get
    assert some[0][6] == [Simple("@read"), Simple("@string"), Simple("@fast")]
    assert some[1] is None
    assert some[0] in everything


def test_containers_have_help() -> None:
    """HELP of every container lists what is in it, from the table, also where the state machine executes the rest."""
    harness = RouterHarness()
    harness.lead()
    for name, spec in SPECS.items():
        if spec.subcommands:
            (lines,) = harness.do(f"{name} help")
            assert isinstance(lines, list)
            assert Simple(f"{name.upper()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:") == lines[0]
            assert {Simple(one.usage) for one in spec.subcommands} < set(lines)


def test_resetstat_resets_the_counters() -> None:
    """INFO then counts from the reset, while the router's own totals continue."""
    harness = RouterHarness()
    harness.facts = NodeFacts(connections_received=7, connections_rejected=1)
    harness.lead()
    harness.do("NOSUCH", "GET", "CLIENT NO-EVICT maybe")
    before = info(harness)
    assert (before["errorstat_ERR"], before["total_error_replies"]) == ("count=3", "3")
    assert harness.do("CONFIG RESETSTAT") == [OK]
    after = info(harness)
    assert "errorstat_ERR" not in after
    assert [after[name] for name in ("total_error_replies", "total_connections_received", "rejected_connections")] == [
        "0",
        "0",
        "0",
    ]
    assert int(after["total_commands_processed"]) < int(before["total_commands_processed"])
    assert harness.router.counts().commands_processed > 4


def test_a_connection_is_reset() -> None:
    """RESET gives the connection the protocol, the name, the reads and the replies that it began with; what was asked before is answered
    as it was asked."""
    harness = RouterHarness()
    harness.lead()
    replies = harness.do("HELLO 3 SETNAME me", "READONLY", "INFO nosuch", "RESET", "CLIENT GETNAME")
    assert replies[3:] == [Simple("RESET"), None]
    assert [(len(given), protocol) for _, given, protocol, _ in harness.deliveries] == [(3, 3), (2, 2)]
    assert not harness.router.front_end.connections.by_id[1].readonly


def test_time_is_that_of_the_node() -> None:
    harness = RouterHarness()
    harness.facts = NodeFacts(wall_us=1_700_000_000_000_042)
    harness.lead()
    assert harness.do("TIME") == [[b"1700000000", b"42"]]


def test_command_docs_show_the_summary() -> None:
    """COMMAND DOCS is a map from name to summary and group."""
    harness = RouterHarness()
    harness.lead()
    (docs,) = harness.do("COMMAND DOCS get")
    assert isinstance(docs, dict)
    entry = docs[b"get"]
    assert isinstance(entry, dict)
    assert entry[b"group"] == b"string"
    assert entry[b"summary"] == SPECS["get"].summary.encode()


class Operator:
    """Does what an operator asks, and remembers it."""

    def __init__(self) -> None:
        self.asked: list[object] = []

    def status(self) -> bytes:
        """The state of the cluster."""
        return b'{"nodes": []}'

    def transfer(self, to: str | None) -> None:
        """Hand over."""
        self.asked.append(to)
        if to == "n9":
            raise InvalidRequest("n9 is not a voter")
        if to == "n8":
            raise Unavailable("there is no leader to ask")

    def change(self, at: int, steps: Sequence[tuple[str, str]]) -> int:
        """Change the membership."""
        self.asked.append((at, list(steps)))
        if at < 5:
            raise Busy("the membership has changed")
        return 9


def test_the_membership_is_changed_in_steps() -> None:
    """RAFTKV.CHANGE names the configuration that it is made for, and pairs of what to do and with whom."""
    harness = RouterHarness()
    operator = Operator()
    harness.router.front_end.dispatcher.local.commands._operations = operator
    harness.lead()
    assert harness.do(
        "RAFTKV.CHANGE 5 add n4=h:1 remove n1", "RAFTKV.CHANGE 4 remove n1", "RAFTKV.CHANGE 5 remove"
    ) == [
        9,
        err("the membership has changed", "CLUSTERDOWN"),
        err("wrong number of arguments for 'raftkv.change' command"),
    ]
    assert operator.asked == [(5, [("add", "n4=h:1"), ("remove", "n1")]), (4, [("remove", "n1")])]


def test_operators_may_use_any_client() -> None:
    """RAFTKV.STATUS and RAFTKV.TRANSFER are passed on, and refusals are errors of their kind."""
    harness = RouterHarness()
    operator = Operator()
    harness.router.front_end.dispatcher.local.commands._operations = operator
    harness.lead()
    replies = harness.do(
        "RAFTKV.STATUS", "RAFTKV.TRANSFER", "raftkv.transfer n2", "RAFTKV.TRANSFER n9", "RAFTKV.TRANSFER n8"
    )
    assert replies == [
        b'{"nodes": []}',
        OK,
        OK,
        err("n9 is not a voter"),
        err("there is no leader to ask", "CLUSTERDOWN"),
    ]
    assert operator.asked == [None, "n2", "n9", "n8"]
    assert harness.do("RAFTKV.TRANSFER a b") == [err("wrong number of arguments for 'raftkv.transfer' command")]


FACTS = NodeFacts(
    raftkv_version="0.1.0",
    cluster_name="c",
    cluster_id="ab" * 16,
    first_cluster_id="cd" * 16,
    tcp_port=7001,
    uptime_seconds=90_000,
    memory_bytes=3 << 20,
    peers=(
        PeerFacts(node="n2", client_host="127.0.0.1", client_port=7002, connected=True, offset=7),
        PeerFacts(node="n3", client_host="127.0.0.1", client_port=7003, connected=False, offset=3),
    ),
)


def test_hello_gathers_the_facts_of_the_node_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gathering them is the expensive part of HELLO, so thousands of HELLOs would stall other clients."""
    harness = RouterHarness()
    gathered: list[NodeFacts] = []

    def gather() -> NodeFacts:
        gathered.append(FACTS)
        return FACTS

    monkeypatch.setattr(harness.router.front_end.dispatcher.local.commands, "_facts", gather)
    assert harness.do(*["HELLO 3"] * 100)[-1] == hello(3, b"replica", b"cd" * 16)
    assert len(gathered) == 1


def info(harness: RouterHarness, *sections: str) -> dict[str, str]:
    """The fields of INFO."""
    return dict(line.split(":", 1) for line in info_text(harness, *sections).split("\r\n") if ":" in line)


def info_text(harness: RouterHarness, *sections: str) -> str:
    """The reply to INFO."""
    (reply,) = harness.do(" ".join(["INFO", *sections]))
    assert isinstance(reply, Verbatim)
    return reply.text.decode()


def test_info_of_a_leader() -> None:
    """A leader shows as a master with its connected followers as replicas."""
    harness = RouterHarness()
    harness.facts = FACTS
    harness.lead(3)
    fields = info(harness)
    assert fields["redis_version"] == "7.0.15"
    assert fields["raftkv_version"] == "0.1.0"
    assert fields["role"] == "master"
    assert fields["connected_slaves"] == "1"
    assert fields["slave0"] == "ip=127.0.0.1,port=7002,state=online,offset=7,lag=0"
    assert fields["used_memory_human"] == "3.00M"
    assert fields["cluster_enabled"] == "1"
    assert "db0" not in fields  # there are no keys
    assert fields["uptime_in_days"] == "1"
    assert (fields["raft_term"], fields["raft_leader"], fields["raft_role"]) == ("3", "n1", "leader")
    assert harness.do("ROLE") == [[b"master", 0, [[b"127.0.0.1", b"7002", b"7"]]]]


def test_info_of_a_follower() -> None:
    """Any other node shows as a replica of the leader, with its link."""
    harness = RouterHarness()
    harness.facts = FACTS
    harness.follow("n2")
    fields = info(harness, "replication", "raft")
    assert fields["role"] == "slave"
    assert (fields["master_host"], fields["master_port"], fields["master_link_status"]) == ("127.0.0.1", "7002", "up")
    assert fields["raft_peers_connected"] == "1"
    assert "redis_version" not in fields
    assert harness.do("ROLE", "HELLO") == [
        [b"slave", b"127.0.0.1", 7002, b"connected", 0],
        hello(role=b"replica", cluster=b"cd" * 16),
    ]


def test_info_of_a_node_without_disk_space() -> None:
    """A node that refuses writes for want of space says so where tools look for it in Redis."""
    harness = RouterHarness()
    assert info(harness, "persistence")["aof_last_write_status"] == "ok"
    harness.facts = NodeFacts(disk_full=True)
    assert info(harness, "persistence")["aof_last_write_status"] == "err"


def test_info_of_a_node_without_a_leader() -> None:
    """Without a leader the link is down, and ROLE says that the node looks for one."""
    harness = RouterHarness()
    harness.facts = FACTS
    harness.change(Role.FOLLOWER, None, 4)
    assert info(harness)["master_link_status"] == "down"
    assert harness.do("ROLE") == [[b"slave", b"", 0, b"connect", -1]]


def test_info_counts_the_seconds_without_a_leader() -> None:
    harness = RouterHarness()
    harness.change(Role.FOLLOWER, None, 4)
    harness.pass_time(100)
    harness.facts = NodeFacts(monotonic_ms=harness.now_ms + 7_000)
    fields = info(harness, "replication")
    assert (fields["master_link_down_since_seconds"], fields["master_last_io_seconds_ago"]) == ("7", "-1")
    harness.facts = FACTS
    harness.follow("n2", 4)
    fields = info(harness, "replication")
    assert ("master_link_down_since_seconds" in fields, fields["master_last_io_seconds_ago"]) == (False, "0")


def finish_count(harness: RouterHarness) -> None:
    """The count that is under way comes to its end."""
    command, done = harness.replica.slow.pop()
    done(harness.replica.machine.read(command))
    harness.flush()


def test_info_reports_how_many_keys_there_are() -> None:
    """The first INFO after the start waits for the keys to be counted, those that have expired left out; in a transaction it tells the last
    count."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.counts_at_once = False
    harness.ask("SET a 1", "SET b 1 PX 2000", "SET c 1 PX 4000")
    harness.flush()
    harness.commit()
    harness.flush()
    assert harness.do("INFO keyspace") == []
    assert harness.router.counts().blocked == 0
    finish_count(harness)
    told = Verbatim(b"# Keyspace\r\ndb0:keys=3,expires=2,avg_ttl=3000\r\n")
    assert harness.answers()[-1] == told
    assert harness.do("MULTI", "INFO keyspace", "EXEC")[-1] == [told]
    assert harness.do("INFO cpu")  # which asks for no count
    assert not harness.replica.slow


def test_keys_are_not_counted_more_often_than_it_is_worth() -> None:
    """INFO waits briefly for a key count, then uses the cached one. After a slow count, the next waits 20 times as long."""
    harness = RouterHarness()
    harness.lead()
    harness.replica.counts_at_once = False
    assert harness.do("INFO keyspace") == []
    harness.now_ms += 100
    harness.flush()
    assert len(harness.answers()) == 1
    harness.now_ms += 900
    finish_count(harness)
    harness.now_ms += 20_000
    assert len(harness.do("INFO")) == 1
    assert not harness.replica.slow
    harness.now_ms += 20
    assert len(harness.do("INFO", "INFO")) == 2
    assert len(harness.replica.slow) == 1


def test_a_half_closed_client_gets_the_cached_key_count() -> None:
    harness = RouterHarness()
    harness.lead()
    harness.replica.counts_at_once = False
    assert harness.do("INFO keyspace") == []
    harness.router.ended(1)
    finish_count(harness)
    assert len(harness.answers()) == 1


def test_info_reports_how_often_each_command_was_answered() -> None:
    """Commandstats uses canonical names, reports latency, and separates failed from rejected calls, until RESETSTAT."""
    harness = RouterHarness()
    harness.lead()
    harness.do("PING", "ping", "Ping", "CONFIG GET port", "NOSUCH a", "CONFIG NOSUCH", "GET", "ECHO a", "PING a b")
    harness.ask("SET k v", "SET k v", "INCR k", "RAFTKV.ONCE " + "ab" * 16 + " 1 0 DEL k")
    harness.flush()
    harness.now_ms += 7
    harness.commit()
    harness.flush()
    assert info(harness, "commandstats") == {
        "cmdstat_config|get": "calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0",
        "cmdstat_del": "calls=1,usec=7000,usec_per_call=7000.00,rejected_calls=0,failed_calls=1",
        "cmdstat_echo": "calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0",
        "cmdstat_get": "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0",
        "cmdstat_incr": "calls=1,usec=7000,usec_per_call=7000.00,rejected_calls=0,failed_calls=1",
        "cmdstat_ping": "calls=3,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0",
        "cmdstat_set": "calls=2,usec=14000,usec_per_call=7000.00,rejected_calls=0,failed_calls=0",
    }
    assert harness.do("CONFIG RESETSTAT") == [OK]
    assert set(info(harness, "commandstats")) == {"cmdstat_config|resetstat"}


def test_replies_that_leave_one_by_one_are_counted_once() -> None:
    """Requests that came together and are answered apart are each counted, with the time that each took."""
    harness = RouterHarness()
    harness.lead()
    harness.ask("PING", "PING", "GET a", "PING", "ECHO a")
    harness.flush()
    harness.now_ms += 5
    harness.confirm()
    harness.flush()
    fields = info(harness, "commandstats")
    assert [fields[f"cmdstat_{name}"].split(",")[:2] for name in ("ping", "get", "echo")] == [
        ["calls=3", "usec=5000"],
        ["calls=1", "usec=5000"],
        ["calls=1", "usec=5000"],
    ]


def test_info_has_redis_sections_in_redis_order() -> None:
    """Tools that look for a section of Redis find it; ours comes last."""
    harness = RouterHarness()
    harness.lead()
    titles = [line[2:] for line in info_text(harness, "everything").split("\r\n") if line.startswith("# ")]
    assert titles == [
        "Server",
        "Clients",
        "Memory",
        "Persistence",
        "Stats",
        "Replication",
        "CPU",
        "Modules",
        "Commandstats",
        "Errorstats",
        "Cluster",
        "Keyspace",
        "Raft",
    ]


@pytest.mark.parametrize(
    ("size", "text"), [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1536, "1.50K"), (5 << 30, "5.00G")]
)
def test_sizes_are_written_as_redis_writes_them(size: int, text: str) -> None:
    """Two decimals and one letter."""
    assert human(size) == text


WORDS = [
    *b"0 -1 1 99999999999999999999 x * [ on off id type normal help get set list info default nan inf filterby pattern samples".split(),
    *b"sleep 127.0.0.1:1 user addr reply skip".split(), b"", b"\xff", b"\r\n", b"k|\xff", b"a" * 5000,
]  # fmt: skip


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_no_request_breaks_the_local_commands(seed: int) -> None:
    """Whatever a client says after the name of a command, it is answered once, or waits; the node goes on."""
    rng = random.Random(seed)
    names = [
        [name.encode(), *inside]
        for name, spec in SPECS.items()
        if spec.kind is Kind.CONNECTION or spec.subcommands
        for inside in ([], *([one.name.encode()] for one in spec.subcommands))
    ]
    harness = RouterHarness()
    harness.facts = FACTS
    harness.lead()
    harness.do("DEL nothing")  # raises the machine version, which some commands wait for
    harness.commit()
    for number in range(2, scaled(1500)):
        harness.router.open(number, "127.0.0.1:1")
        asked = [rng.choice(names) + rng.choices(WORDS, k=rng.randrange(4)) for _ in range(4)]
        harness.do(*asked, connection=number)
        for _ in asked:  # what was watched is read before what follows is dispatched
            harness.commit()
            harness.confirm()
        encode_replies(harness.answers(number), 2 + number % 2)
        client = harness.router.front_end.connections.by_id.get(number)
        answered = len(harness.answers(number))
        assert (
            answered == 4
            or client is None
            or client.closed
            or (answered < 4 and harness.router.front_end.delayed.holds(number))
        ), asked
    assert harness.router.last_reply_error is None
