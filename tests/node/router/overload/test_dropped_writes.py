"""After a dropped write, nothing later on its connection takes effect."""

import pytest

from raftkv.kv.replies import OK
from raftkv.node.router.overload.departures import ABANDONED
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.committing import commit_all

WRITE = "SET k " + "x" * 600
PRODUCER, OTHER, SUBSCRIBER = 1, 2, 3


@pytest.fixture
def node():
    harness = RouterHarness(admission_window=1, large_write_cost=1_000)
    harness.lead()
    for number in (OTHER, SUBSCRIBER):
        harness.router.open(number, "")
    harness.do("SUBSCRIBE news", "SSUBSCRIBE news", connection=SUBSCRIBER)
    return harness


def abandon(node, *lines):
    """Queue an overtaken write and `lines` after another client's write, and hang up."""
    node.do(WRITE, connection=OTHER)
    departures = node.router.departures
    departures.paused(PRODUCER, node.now_ms)
    departures.overtakes(OTHER)
    departures.read(PRODUCER)
    node.do(WRITE, *lines)
    node.router.ended(PRODUCER)
    commit_all(node)
    node.confirm()


@pytest.mark.parametrize("arrives_later", [False, True])
@pytest.mark.parametrize(
    "requests",
    [
        "PUBLISH news stored",
        "SPUBLISH news stored",
        "GET k; PING; PUBLISH news stored",
        "RESET; PUBLISH news stored",
        "MULTI; PUBLISH news stored; EXEC",
        "MULTI; SET stored 1; PUBLISH news stored; EXEC",
        "SET stored 1",
        "BLPOP stored 0",
        "EVAL stored 0",
        "SCRIPT LOAD stored",
        "SCRIPT KILL",
        "FUNCTION DELETE stored",
        "ACL SETUSER stored on",
        "CONFIG SET slowlog-max-len 1",
        "CLIENT KILL ID 3",
        "CLIENT UNBLOCK 2",
        "SUBSCRIBE news",
        "RAFTKV.TRANSFER",
        "WAIT 0 0",
    ],
)
def test_a_request_with_an_effect_is_refused(node, requests, arrives_later):
    lines = requests.split("; ")
    abandon(node, *([] if arrives_later else lines))
    if arrives_later:
        node.do(*lines)
        commit_all(node)
        node.confirm()
    replies = node.answers(PRODUCER)
    assert (len(replies), replies[0], replies[-1]) == (1 + len(lines), ABANDONED, ABANDONED)
    assert "stored" not in repr((node.answers(SUBSCRIBER), node.replica.log))


def test_a_client_that_has_half_closed_still_gets_its_reads_and_its_end_marker(node):
    abandon(node, "SELECT 1", "EXISTS k", "ECHO end", "QUIT")
    assert node.answers(PRODUCER) == [ABANDONED, OK, 0, b"end", OK]


def test_a_message_after_an_applied_write_goes_out_although_its_client_has_hung_up(node):
    node.do(WRITE, "PUBLISH news stored")
    node.router.ended(PRODUCER)
    commit_all(node)
    assert node.answers(PRODUCER) == [OK, 1]


def test_a_transaction_before_the_dropped_write_still_publishes(node):
    node.do("MULTI", "SET a 1", "PUBLISH news stored", "EXEC")
    abandon(node)
    assert node.answers(PRODUCER)[-2:] == [[OK, 1], ABANDONED]
