"""The match indexes that WAIT counts never exceed what the other nodes have reported."""

from __future__ import annotations

from raftkv.codec.peer_messages import Health, MatchIndexRequest, MatchIndexResponse
from raftkv.raft.changes import Change
from raftkv.raft.messages import AppendResponse
from raftkv.raft.types import Member
from raftkv.replica.match_index import MatchIndexExchange
from tests.replica.single_replica import Lone, noops


def health(applied: int) -> Health:
    """What another node tells, whose log may go on behind what it has applied."""
    return Health((), 0, applied, None, "", last=applied + 5)


def test_a_follower_counts_what_others_have_applied() -> None:
    """A node that does not lead knows of others what they tell at heartbeats; the ends of their logs, which may be undone, do not count."""
    lone = Lone(noops(3))
    assert list(lone.replica.peer_match_indexes) == []
    lone.replica.receive("n3", health(2))
    lone.replica.receive("n2", health(3))
    assert list(lone.replica.peer_match_indexes) == [3, 2]
    lone.replica.receive("n3", health(0))  # it begins anew
    assert list(lone.replica.peer_match_indexes) == [3, 0]


def test_a_leader_counts_acknowledgements() -> None:
    """A leader counts what the others have acknowledged to it, but for a node that may have forgotten an acknowledgement; of that it
    believes what it says to have applied."""
    lone = Lone(noops(3))
    lone.replica.receive("n3", health(1))
    lone.lead()
    term, last = lone.replica.raft.term, lone.replica.raft.last_index
    lone.replica.receive("n2", AppendResponse("n2", "n1", term, 2, last))
    assert lone.replica.peer_match_indexes[0] == last
    assert lone.replica.peer_match_indexes[1] < last
    lone.replica.receive("n3", AppendResponse("n3", "n1", term, 3, last, counts=False))
    assert lone.replica.peer_match_indexes[1] < last
    lone.replica.receive("n3", AppendResponse("n3", "n1", term, 3, last))
    assert list(lone.replica.peer_match_indexes) == [last, last]


def test_a_new_node_does_not_have_what_the_one_before_it_had() -> None:
    """A member whose data are lost is replaced by one of the same name. That has nothing until it says so, whatever the leader has heard of
    the one before it."""
    lone = Lone(noops(3))
    lone.replica.receive("n3", health(3))
    lone.lead()
    raft = lone.replica.raft
    for number in (2, 3):
        lone.replica.receive(f"n{number}", AppendResponse(f"n{number}", "n1", raft.term, number, raft.last_index))
    lone.tick(1)
    assert lone.replica.peer_match_indexes == [4, 4]
    lone.replica.propose_change(Change(joining=(Member("n3", 33, "host:33"),)))
    lone.replica.members_changed()
    assert lone.replica.peer_match_indexes == [4]
    lone.replica.receive("n3", AppendResponse("n3", "n1", raft.term, 33, 2))
    assert lone.replica.peer_match_indexes == [4, 2]


HEARTBEAT = 5


def news(lone: Lone) -> MatchIndexExchange:
    """What the node `lone` asks and tells others of copies."""
    return MatchIndexExchange(lone.replica.raft, lone.replica.match_indexes, lone.send, HEARTBEAT)


def said(lone: Lone) -> list[tuple[str, object]]:
    """What `lone` has asked and told of copies since the last time."""
    found: list[tuple[str, object]] = [
        (node, value) for node, value in lone.sent if isinstance(value, MatchIndexRequest | MatchIndexResponse)
    ]
    lone.sent.clear()
    return found


def test_the_leader_is_asked_once_for_each_entry_that_is_waited_for() -> None:
    """Not while there is none, nor when nobody waits; and its answer counts at once."""
    lone = Lone(noops(3))
    asks = news(lone)
    asks.exchange(2)
    assert said(lone) == []
    lone.commit()
    for awaited in (0, 2, 2, 0, 3, 2):
        asks.exchange(awaited)
    assert said(lone) == [("n2", MatchIndexRequest(2)), ("n2", MatchIndexRequest(3))]
    asks.received("n2", MatchIndexResponse((("n1", 3), ("n2", 3), ("n3", 2))))
    assert lone.replica.match_indexes.all() == {"n2": 3, "n3": 2}
    assert lone.replica.lacking(3) == ["n3"]


def test_what_a_heartbeat_tells_is_older_than_what_the_leader_told() -> None:
    """It takes nothing back, unless a node has lost what it had."""
    lone = Lone(noops(3))
    lone.replica.receive("n3", health(1))
    news(lone).received("n2", MatchIndexResponse((("n3", 3),)))
    lone.replica.receive("n3", health(2))
    assert lone.replica.peer_match_indexes == [3]
    lone.replica.receive("n3", Health((), 0, 2, None, "", last=2))
    assert lone.replica.peer_match_indexes == [2]


def test_a_leader_tells_of_each_copy_as_it_comes() -> None:
    """At once what it knows, then when one more node has the entry, and nothing any more when all have."""
    lone = Lone(noops(3))
    lone.lead()
    raft, tells = lone.replica.raft, news(lone)
    last = raft.last_index
    tells.received("n2", MatchIndexRequest(last))
    lone.replica.receive("n2", AppendResponse("n2", "n1", raft.term, 2, last))
    said(lone)
    tells.exchange(0)
    tells.exchange(0)
    assert said(lone) == [("n2", MatchIndexResponse((("n1", last), ("n2", last), ("n3", 0))))]
    lone.replica.receive("n3", AppendResponse("n3", "n1", raft.term, 3, last))
    tells.exchange(0)
    assert said(lone) == [("n2", MatchIndexResponse((("n1", last), ("n2", last), ("n3", last))))]
    assert not tells.requests


def test_a_leader_leaves_the_rest_to_heartbeats() -> None:
    """Who waits for a node that is down is told nothing more after one of them; nor is anybody by a node that leads no more."""
    lone = Lone(noops(3))
    lone.lead()
    raft, tells = lone.replica.raft, news(lone)
    for steps_down in (False, True):
        tells.received("n2", MatchIndexRequest(raft.last_index))
        tells.exchange(0)
        assert tells.requests
        if steps_down:
            raft.become_follower(raft.term + 1, None)
        else:
            lone.tick(HEARTBEAT)
        tells.exchange(0)
        assert not tells.requests


def test_copies_of_what_may_be_replaced_are_not_told() -> None:
    """A majority has not got the entry yet, and another leader may put another one there: who has this one has not that."""
    lone = Lone(noops(3))
    lone.lead()
    raft, tells = lone.replica.raft, news(lone)
    assert raft.committed < raft.last_index
    tells.received("n2", MatchIndexRequest(raft.last_index))
    tells.exchange(0)
    [(_, told)] = said(lone)
    assert isinstance(told, MatchIndexResponse)
    assert max(index for _, index in told.copies) <= raft.committed
