"""CLIENT: listing and killing connections, and suppressing replies."""

import pytest

from raftkv.codec.resp import encode_replies
from raftkv.kv.replies import MUTED, OK, Failure, Simple, Verbatim
from raftkv.node.router.interfaces import SocketFacts
from tests.node.router.commands.client_list import listed
from tests.node.router.harness import RouterHarness

PONG = Simple("PONG")


def two_clients() -> RouterHarness:
    """A leader with the connections 1 and 2."""
    harness = RouterHarness()
    harness.router.open(2, "127.0.0.1:50002")
    harness.lead()
    return harness


def test_a_list_reports_what_is_known_of_each_connection() -> None:
    """CLIENT LIST shows each socket's details and the names that its client has set."""
    harness = two_clients()
    harness.sockets[2] = SocketFacts(
        local_address="127.0.0.1:7001", descriptor=9, age_seconds=61, idle_seconds=3, input_bytes=5, unsent_bytes=7
    )
    harness.do(
        "HELLO 3 SETNAME you",
        "CLIENT SETINFO lib-name redis-py",
        "CLIENT SETINFO lib-ver 5.0",
        "READONLY",
        connection=2,
    )
    harness.do("GET k", connection=2)
    one, two = listed(harness.do("CLIENT LIST")[0])
    assert (one["id"], one["addr"], one["cmd"], one["flags"], one["resp"], one["user"]) == (
        "1", "127.0.0.1:50001", "client|list", "N", "2", "default",
    )  # fmt: skip
    assert (two["id"], two["addr"], two["laddr"], two["fd"], two["name"]) == (
        "2",
        "127.0.0.1:50002",
        "127.0.0.1:7001",
        "9",
        "you",
    )
    assert (two["age"], two["idle"], two["qbuf"], two["omem"], two["events"]) == ("61", "3", "5", "7", "rw")
    assert (two["cmd"], two["flags"], two["resp"], two["lib-name"], two["lib-ver"]) == (
        "get",
        "r",
        "3",
        "redis-py",
        "5.0",
    )
    assert [line["id"] for line in listed(harness.do("CLIENT LIST ID 2 7 2")[0])] == ["2", "2"]
    assert [line["id"] for line in listed(harness.do("CLIENT INFO")[0])] == ["1"]


def test_the_name_of_no_command_is_not_shown() -> None:
    """CLIENT LIST never shows the name of an unknown command."""
    harness = two_clients()
    harness.do([b"x" * 1_000_000], connection=2)
    assert listed(harness.do("CLIENT LIST ID 2")[0])[0]["cmd"] == "NULL"
    assert len(harness.router.front_end.connections.by_id[2].command) < 100
    for name in (b"a b=\xff\n", b"get|\xff", b"client|", b"client|\xff", b"|", b"client|id|x"):
        harness.do([name], connection=2)
        assert listed(harness.do("CLIENT LIST ID 2")[0])[0]["cmd"] == "NULL"
    harness.do([b"CLIENT|ID"], connection=2)  # no command, but the name of one
    assert listed(harness.do("CLIENT LIST ID 2")[0])[0]["cmd"] == "client|id"


def test_texts_are_marked_in_resp3_only() -> None:
    """A text for people is a bulk string in RESP2, and says that it is text in RESP3."""
    assert encode_replies([Verbatim(b"a\r\nb")], 2) == b"$4\r\na\r\nb\r\n"
    assert encode_replies([Verbatim(b"a\r\nb")], 3) == b"=8\r\ntxt:a\r\nb\r\n"


def test_another_client_is_disconnected() -> None:
    """CLIENT KILL with any filter closes the other connection at once, without answering its pending requests."""
    for how in (
        "127.0.0.1:50002",
        "ID 2",
        "ADDR 127.0.0.1:50002",
        "LADDR 127.0.0.1:7002",
        "ID 2 TYPE normal USER default",
        "SKIPME yes",
    ):
        harness = two_clients()
        harness.sockets = {
            1: SocketFacts(local_address="127.0.0.1:7001"),
            2: SocketFacts(local_address="127.0.0.1:7002"),
        }
        harness.do("SET k v", "GET k", connection=2)
        assert harness.do(f"CLIENT KILL {how}") == [OK if how.startswith("127") else 1], how
        assert [(number, close) for number, _, _, close in harness.deliveries if number == 2] == [(2, True)]
        harness.commit()
        harness.router.closed(2)  # the server tells that the socket is gone
        assert harness.do("PING", connection=2) == []
        assert harness.answers(2) == []
        assert harness.router.idle
        assert [line["id"] for line in listed(harness.do("CLIENT LIST")[0])] == ["1"]


def test_the_last_filter_of_a_kind_counts() -> None:
    """As in Redis. So a request with thousands of filters compares each connection with five at most."""
    harness = two_clients()
    assert harness.do(
        "CLIENT KILL ID 9 ID 2 ID 8", "CLIENT KILL" + " TYPE pubsub" * 1000 + " ID 8 ID 2 TYPE normal"
    ) == [
        0,
        1,
    ]


def test_names_are_bounded() -> None:
    """A connection keeps its names for as long as it lives, so there are limits to their length."""
    harness = two_clients()
    longest = b"n" * 4096
    for request in ([b"CLIENT", b"SETNAME"], [b"CLIENT", b"SETINFO", b"LIB-NAME"], [b"HELLO", b"3", b"SETNAME"]):
        [refused, taken] = harness.do([*request, longest + b"n"], [*request, longest])
        assert isinstance(refused, Failure)
        assert not isinstance(taken, Failure)
    assert harness.do("CLIENT GETNAME") == [longest]


def test_one_who_ends_himself_is_answered_first() -> None:
    """CLIENT KILL of the caller's own connection replies before closing it. SKIPME no includes the caller."""
    for how, reply in (("127.0.0.1:50001", OK), ("ID 1 SKIPME no", 1), ("TYPE normal SKIPME no", 2)):
        harness = two_clients()
        assert harness.do(f"CLIENT KILL {how}", "PING") == [reply]
        assert (1, [reply], 2, True) in harness.deliveries
    assert two_clients().do("CLIENT KILL ID 1", "CLIENT KILL ID 9") == [0, 0]


def test_a_client_that_is_killed_loses_no_write_of_others() -> None:
    """The write of a client that was disconnected before it left does not happen; those of others do, in their order."""
    harness = two_clients()
    harness.ask("SET k mine", connection=2)
    harness.ask("CLIENT KILL ID 2", "SET k yours")
    harness.flush()
    harness.commit()
    harness.ask("GET k")
    harness.flush()
    harness.confirm()
    assert harness.answers()[-1] == b"yours"
    assert harness.replica.machine.applied_index == 1


def test_replies_are_left_out_for_those_who_want_none() -> None:
    """CLIENT REPLY OFF and SKIP suppress replies, including errors. The commands still run and are counted."""
    harness = two_clients()
    assert harness.do("PING", "CLIENT REPLY SKIP", "PING", "PING x") == [PONG, MUTED, MUTED, b"x"]
    assert harness.do("CLIENT REPLY SKIP", "RESET", "PING") == [MUTED, MUTED, PONG]
    assert harness.do("PING", "CLIENT REPLY OFF", "PING", "NOSUCH") == [PONG, MUTED, MUTED, MUTED]
    harness.do("SET k v", "CLIENT REPLY SKIP", "GET k", "CLIENT REPLY ON", "PING")
    harness.commit()
    harness.confirm()
    harness.flush()
    assert harness.answers()[-5:] == [MUTED, MUTED, MUTED, OK, PONG]
    assert harness.router.idle
    assert encode_replies([MUTED, PONG, MUTED], 2) == encode_replies([PONG], 3) == b"+PONG\r\n"


@pytest.mark.parametrize(
    "line",
    [
        "CLIENT SETINFO LIB-NAME x",
        "CLIENT SETNAME x",
        "CLIENT ID",
        "RAFTKV.READ local",
        "RAFTKV.INDEX",
        "SUBSCRIBE news",
    ],
)
def test_many_clients_who_connect_together_are_served_together(line: str) -> None:
    """Handshake commands need no loop iteration of their own, because thousands arrive at once after a failover."""
    harness = RouterHarness()
    numbers = range(2, 102)
    for number in numbers:
        harness.router.open(number, "127.0.0.1:1")
        harness.ask(line, connection=number)
    harness.flush()
    assert [len(harness.answers(number)) for number in numbers] == [1] * 100


def test_a_mistake_about_replies_changes_nothing() -> None:
    """An unknown word after CLIENT REPLY is an error, and replies go on."""
    harness = two_clients()
    assert harness.do("CLIENT REPLY MAYBE", "PING") == [Failure("ERR", "syntax error"), PONG]
