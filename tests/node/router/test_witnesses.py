"""A leader of three voters confirms a read by asking the others for their terms."""

import pytest

from raftkv.codec.peer_messages import TermRequest, TermResponse
from raftkv.raft.types import TermConfirmation
from tests.node.router.harness import RouterHarness

OWN_TERM = TermConfirmation(1, 1)


def requests(harness):
    return [(node, sent.id) for node, sent in harness.take_sent() if isinstance(sent, TermRequest)]


def waiting_read():
    """Return a leader whose GET has gone to both witnesses, the number of that round, and what takes their replies."""
    harness = RouterHarness()
    harness.lead()
    indexes = harness.router.requests.reads.indexes
    indexes.possible_witnesses = lambda: ["n2", "n3"]
    harness.pass_time(100)
    assert harness.do("GET a") == []
    [(_, number), _] = requests(harness)

    def reply(node, response):
        indexes.term_confirmed(node, response)
        harness.flush()
        return harness.answers()

    return harness, number, reply


@pytest.mark.parametrize("node", ["n2", "n3"])
def test_either_witness_confirms_the_read_without_heartbeats(node):
    harness, number, reply = waiting_read()
    assert (reply(node, TermResponse(number, OWN_TERM)), harness.replica.contexts) == ([None], [])


@pytest.mark.parametrize("confirmation", [None, TermConfirmation(2, 1)])
def test_a_witness_of_another_term_or_without_its_votes_confirms_nothing(confirmation):
    harness, number, reply = waiting_read()
    assert reply("n2", TermResponse(number, confirmation)) == []
    harness.confirm()
    assert harness.answers() == [None]


def test_the_late_reply_to_an_earlier_read_confirms_nothing():
    harness, number, reply = waiting_read()
    reply("n2", TermResponse(number, OWN_TERM))
    harness.replies.clear()
    harness.do("GET a")
    assert reply("n3", TermResponse(number, OWN_TERM)) == []


def test_a_tick_repeats_the_same_request_so_that_a_slow_link_can_still_answer():
    harness, number, _ = waiting_read()
    harness.pass_time(100)
    assert requests(harness) == [("n2", number), ("n3", number)]


def test_the_quicker_witness_is_asked_alone_until_the_timer():
    harness, number, reply = waiting_read()
    timers = []
    harness.router.requests.reads.indexes.after = lambda delay_ms, callback: timers.append(callback)
    reply("n3", TermResponse(number, OWN_TERM))
    harness.do("GET a")
    assert requests(harness) == [("n3", number + 1)]
    timers.pop()()
    assert requests(harness) == [("n2", number + 1), ("n3", number + 1)]


def test_a_read_that_loses_its_witnesses_does_not_wait_for_the_next_tick():
    harness, number, reply = waiting_read()
    indexes, timers = harness.router.requests.reads.indexes, []
    indexes.after = lambda delay_ms, callback: timers.append(callback)
    reply("n3", TermResponse(number, OWN_TERM))
    harness.replies.clear()
    harness.do("GET a")
    indexes.possible_witnesses, wakes = list, harness.wakes
    timers.pop()()
    assert harness.wakes > wakes
    harness.flush()
    harness.confirm()
    assert harness.answers() == [None]


def test_a_witness_is_not_asked_again_after_its_connection_has_ended():
    """Its next process may be of a release that closes the connection at a `TermRequest`."""
    harness, number, reply = waiting_read()
    reply("n3", TermResponse(number, OWN_TERM))
    harness.router.requests.reads.indexes.possible_witnesses = list
    harness.router.peer_disconnected("n3")
    harness.do("GET a")
    assert requests(harness) == []
    assert harness.replica.contexts
