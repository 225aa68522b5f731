"""CONFIG reports this node's real values, and clients cannot change them."""

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.interfaces import NodeFacts
from tests.node.router.harness import RouterHarness


def harness() -> RouterHarness:
    """A leader of five, with limits that the server tells."""
    made = RouterHarness()
    made.replica.majority = 3
    made.facts = NodeFacts(
        bound="127.0.0.1", tcp_port=7001, tcp_backlog=64, keep_alive_seconds=300, max_bulk_bytes=1 << 20, max_request_bytes=1 << 24,
        max_clients=99, data_dir="/data", log_level="error",
    )  # fmt: skip
    made.lead()
    return made


def test_values_are_those_of_the_node() -> None:
    """CONFIG GET reports the node's limits, the replicas that a write needs, and the fixed parameters."""
    told = harness().do("CONFIG GET *")[0]
    assert isinstance(told, dict)
    expected = {
        b"bind": b"127.0.0.1", b"port": b"7001", b"tcp-backlog": b"64", b"tcp-keepalive": b"300", b"proto-max-bulk-len": b"1048576",
        b"client-query-buffer-limit": b"16777216", b"maxclients": b"99", b"dir": b"/data", b"loglevel": b"warning",
        b"min-replicas-to-write": b"2", b"appendonly": b"yes", b"appendfsync": b"always", b"save": b"", b"maxmemory": b"0",
        b"maxmemory-policy": b"noeviction", b"databases": b"16", b"timeout": b"0",
    }  # fmt: skip
    assert {name: told[name] for name in expected} == expected
    assert list(told) == sorted(told)  # type: ignore[type-var]


def test_patterns_find_parameters() -> None:
    """An exact name is returned as the client spelled it. Overlapping patterns return each parameter once."""
    assert harness().do("CONFIG GET APPENDfsync", "CONFIG GET append* *fsync nosuch") == [
        {b"APPENDfsync": b"always"},
        {b"appendfsync": b"always", b"appendonly": b"yes"},
    ]


@pytest.mark.parametrize(
    "request_",
    [f"CONFIG GET {'?' * 5000}", f"CONFIG GET a* b* {'?' * 4093}", f"COMMAND LIST FILTERBY PATTERN {'?' * 5000}"],
    ids=["one", "several", "commands"],
)
def test_patterns_are_bounded(request_: str) -> None:
    """A long one would keep the node busy when it is compiled."""
    assert harness().do(request_) == [Failure("ERR", "pattern is longer than 4096 bytes")]


NOT_NOW = "can't set immutable config"
ALONE = "it applies to the whole cluster; set it in a CONFIG SET of its own"


def immutable(name: str, why: str = NOT_NOW) -> Failure:
    """What is said of a parameter that cannot be changed."""
    return Failure("ERR", f"CONFIG SET failed (possibly related to argument '{name}') - {why}")


@pytest.mark.parametrize(
    ("request_", "reply"),
    [
        ("CONFIG SET appendonly yes", OK),
        ("CONFIG SET APPENDONLY yes maxclients 99", OK),
        ("CONFIG SET appendonly no", immutable("appendonly")),
        ("CONFIG SET maxclients 99 port 1", immutable("port")),
        ("CONFIG SET notify-keyspace-events Ex appendonly yes", immutable("notify-keyspace-events", ALONE)),
        (
            "CONFIG SET appendonly no nosuch 1",
            Failure("ERR", "Unknown option or number of arguments for CONFIG SET - 'nosuch'"),
        ),
    ],
)
def test_config_set_accepts_only_the_current_value(request_: str, reply: object) -> None:
    assert harness().do(request_) == [reply]
