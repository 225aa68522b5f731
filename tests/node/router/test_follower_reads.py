"""A read index request that confirms the leader's term is answered at once."""

import pytest

from raftkv.codec.peer_messages import ReadIndexRequest, ReadIndexResponse
from raftkv.raft.types import TermConfirmation
from tests.node.router.harness import WALL_MS, RouterHarness

CONFIRMING = ReadIndexRequest(7, False, TermConfirmation(1, 1))


def leader_with_key():
    harness = RouterHarness()
    harness.lead()
    harness.do("SET a 1 PX 1000")
    harness.commit()
    harness.replies.clear()
    return harness


def indexes(harness):
    return [(node, response.index) for node, response in harness.take_sent()]


def test_each_request_confirms_the_term_in_which_it_is_sent():
    harness = RouterHarness()
    harness.follow("n2", 1)
    harness.do("GET a")
    harness.follow("n3", 2)
    assert [(node, request.confirmation.term) for node, request in harness.take_sent()] == [("n2", 1), ("n3", 2)]


def test_the_leader_sends_its_clock_and_the_commit_without_a_round():
    harness, notified = leader_with_key(), []
    harness.replica.notify_commit = lambda *arguments: notified.append(arguments)
    harness.now_ms += 999
    harness.receive("n2", CONFIRMING)
    assert harness.take_sent() == [("n2", ReadIndexResponse(7, 1, WALL_MS + harness.now_ms))]
    assert (notified, harness.replica.contexts) == ([("n2", 1)], [])


@pytest.mark.parametrize("confirmation", [None, TermConfirmation(2, 1)])
def test_any_other_request_takes_a_round(confirmation):
    harness = leader_with_key()
    harness.receive("n2", ReadIndexRequest(7, False, confirmation))
    assert indexes(harness) == []
    harness.confirm()
    assert indexes(harness) == [("n2", 1)]


def test_the_index_serves_only_the_follower_that_asked():
    """Its request may be older than the other reads, and than the election of another leader."""
    harness = leader_with_key()
    harness.ask("GET a")
    harness.receive("n3", ReadIndexRequest(8))
    harness.receive("n2", CONFIRMING)
    assert (indexes(harness), harness.answers()) == ([("n2", 1)], [])
    harness.router.open(2, "")
    assert len(harness.do("RAFTKV.READ bounded 500", "GET a", connection=2)) == 1
    harness.confirm()
    assert (indexes(harness), harness.answers()) == ([("n3", 1)], [b"1"])


def test_the_index_covers_the_deletion_of_expired_keys():
    harness = leader_with_key()
    harness.now_ms += 1001
    harness.receive("n2", CONFIRMING)
    harness.confirm()
    assert indexes(harness) == []
    harness.commit()
    assert indexes(harness) == [("n2", 2)]
