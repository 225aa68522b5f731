"""The match indexes that WAIT counts never exceed what the other nodes have reported."""

from raftkv.codec.peer_messages import Health, MatchIndexRequest, MatchIndexResponse
from raftkv.node.replica.match_index import MatchIndexExchange
from raftkv.raft.changes import Change
from raftkv.raft.messages import AppendResponse
from raftkv.raft.types import Member
from tests.node.replica.single_replica import SingleReplica, noops


def health(applied: int) -> Health:
    """What another node tells, whose log may go on behind what it has applied."""
    return Health((), 0, applied, None, "", last=applied + 5)


def test_a_follower_counts_what_others_have_applied() -> None:
    """It uses the applied indexes from heartbeats, not the last log indexes, which may be truncated."""
    single = SingleReplica(noops(3))
    assert list(single.replica.peer_match_indexes) == []
    single.replica.receive("n3", health(2))
    single.replica.receive("n2", health(3))
    assert list(single.replica.peer_match_indexes) == [3, 2]
    single.replica.receive("n3", health(0))  # it starts over
    assert list(single.replica.peer_match_indexes) == [3, 0]


def test_a_leader_counts_acknowledgements() -> None:
    """A leader counts what the others have acknowledged to it, but for a node that may have forgotten an acknowledgement; of that it
    believes what it says to have applied."""
    single = SingleReplica(noops(3))
    single.replica.receive("n3", health(1))
    single.lead()
    term, last = single.replica.raft.term, single.replica.raft.last_index
    single.replica.receive("n2", AppendResponse("n2", "n1", term, 2, last))
    assert single.replica.peer_match_indexes[0] == last
    assert single.replica.peer_match_indexes[1] < last
    single.replica.receive("n3", AppendResponse("n3", "n1", term, 3, last, counts=False))
    assert single.replica.peer_match_indexes[1] < last
    single.replica.receive("n3", AppendResponse("n3", "n1", term, 3, last))
    assert list(single.replica.peer_match_indexes) == [last, last]


def test_a_new_node_does_not_have_what_the_one_before_it_had() -> None:
    """A member whose data are lost is replaced by one of the same name. That has nothing until it says so, whatever the leader has heard of
    the one before it."""
    single = SingleReplica(noops(3))
    single.replica.receive("n3", health(3))
    single.lead()
    raft = single.replica.raft
    for number in (2, 3):
        single.replica.receive(f"n{number}", AppendResponse(f"n{number}", "n1", raft.term, number, raft.last_index))
    single.tick(1)
    assert single.replica.peer_match_indexes == [4, 4]
    single.replica.propose_change(Change(joining=(Member("n3", 33, "host:33"),)))
    single.replica.members_changed()
    assert single.replica.peer_match_indexes == [4]
    single.replica.receive("n3", AppendResponse("n3", "n1", raft.term, 33, 2))
    assert single.replica.peer_match_indexes == [4, 2]


HEARTBEAT = 5


def news(single: SingleReplica) -> MatchIndexExchange:
    """What the node `single` asks and tells others of copies."""
    return MatchIndexExchange(single.replica.raft, single.replica.match_indexes, single.send, HEARTBEAT)


def said(single: SingleReplica) -> list[tuple[str, object]]:
    """What `single` has asked and told of copies since the last time."""
    found: list[tuple[str, object]] = [
        (node, value) for node, value in single.sent if isinstance(value, MatchIndexRequest | MatchIndexResponse)
    ]
    single.sent.clear()
    return found


def test_the_leader_is_asked_once_for_each_entry_that_is_waited_for() -> None:
    """Not while there is none, nor when nobody waits; and its answer counts at once."""
    single = SingleReplica(noops(3))
    asks = news(single)
    asks.exchange(2)
    assert said(single) == []
    single.commit()
    for awaited in (0, 2, 2, 0, 3, 2):
        asks.exchange(awaited)
    assert said(single) == [("n2", MatchIndexRequest(2)), ("n2", MatchIndexRequest(3))]
    asks.received("n2", MatchIndexResponse((("n1", 3), ("n2", 3), ("n3", 2))))
    assert single.replica.match_indexes.all() == {"n2": 3, "n3": 2}
    assert single.replica.lacking(3) == ["n3"]


def test_a_health_report_does_not_lower_the_leaders_match_index() -> None:
    """It takes nothing back, unless a node has lost what it had."""
    single = SingleReplica(noops(3))
    single.replica.receive("n3", health(1))
    news(single).received("n2", MatchIndexResponse((("n3", 3),)))
    single.replica.receive("n3", health(2))
    assert single.replica.peer_match_indexes == [3]
    single.replica.receive("n3", Health((), 0, 2, None, "", last=2))
    assert single.replica.peer_match_indexes == [2]


def test_a_leader_reports_each_new_match() -> None:
    """At once what it knows, then when one more node has the entry, and nothing any more when all have."""
    single = SingleReplica(noops(3))
    single.lead()
    raft, tells = single.replica.raft, news(single)
    last = raft.last_index
    tells.received("n2", MatchIndexRequest(last))
    single.replica.receive("n2", AppendResponse("n2", "n1", raft.term, 2, last))
    said(single)
    tells.exchange(0)
    tells.exchange(0)
    assert said(single) == [("n2", MatchIndexResponse((("n1", last), ("n2", last), ("n3", 0))))]
    single.replica.receive("n3", AppendResponse("n3", "n1", raft.term, 3, last))
    tells.exchange(0)
    assert said(single) == [("n2", MatchIndexResponse((("n1", last), ("n2", last), ("n3", last))))]
    assert not tells.requests


def test_a_leader_leaves_the_rest_to_heartbeats() -> None:
    """The leader stops sending updates after a heartbeat, and when it steps down."""
    single = SingleReplica(noops(3))
    single.lead()
    raft, tells = single.replica.raft, news(single)
    for steps_down in (False, True):
        tells.received("n2", MatchIndexRequest(raft.last_index))
        tells.exchange(0)
        assert tells.requests
        if steps_down:
            raft.become_follower(raft.term + 1, None)
        else:
            single.tick(HEARTBEAT)
        tells.exchange(0)
        assert not tells.requests


def test_uncommitted_matches_are_not_reported() -> None:
    """Another leader may still overwrite the entry."""
    single = SingleReplica(noops(3))
    single.lead()
    raft, tells = single.replica.raft, news(single)
    assert raft.committed < raft.last_index
    tells.received("n2", MatchIndexRequest(raft.last_index))
    tells.exchange(0)
    [(_, told)] = said(single)
    assert isinstance(told, MatchIndexResponse)
    assert max(index for _, index in told.copies) <= raft.committed
