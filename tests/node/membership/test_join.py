"""Which responses about its own membership a node accepts."""

import random
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.codec.peer_messages import Announce, AnnounceResponse, Verdict
from raftkv.errors import Corrupt
from raftkv.node.membership.join import (
    ANNOUNCE_INTERVAL_MS,
    ELECTABILITY_CHECK_MS,
    LEADERLESS_ANNOUNCE_MS,
    JoinProtocol,
    MemberInfo,
)
from raftkv.raft.config import Config
from raftkv.raft.messages import AppendResponse, Heartbeat
from raftkv.raft.node import Raft
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, HardState, Member, SnapshotMeta, Stored
from tests.node.replica.single_replica import SingleReplica
from tests.node.router.versions import FixedVersions

OTHERS = tuple(Member(f"n{number}", number, f"host:{number}") for number in (1, 2, 3))
JOINED = Configuration((*OTHERS, Member("n4", 4, "host:4")), ("n1", "n2", "n3", "n4"))


class Context:
    """Takes down why the node was dismissed."""

    def __init__(self) -> None:
        self.reasons: list[str] = []

    def dismissed(self, reason: str) -> None:
        self.reasons.append(reason)


@pytest.mark.parametrize(("configuration", "believed"), [(4, False), (7, False), (8, True)])
def test_a_removal_is_older_than_the_node_or_believed(configuration: int, believed: bool) -> None:
    """A node that joined at entry 7 ignores a removal reported by a leader from before that entry."""
    begin = SnapshotMeta(4, 1, Configuration(OTHERS, ("n1", "n2", "n3")))
    stored = Stored(
        "n4", 4, HardState(2), begin, (EntryId(5, 2),), (), EntryId(7, 2), ((7, JOINED),), committed=7, applied=7
    )
    replica: Any = SimpleNamespace(node="n4", raft=Raft(Config(), stored, random.Random(1)))
    context: Any = Context()
    place = MemberInfo(incarnation=4, peer_address="host:4", joins=True)
    admission = JoinProtocol(replica, place, lambda node, value: True, context)
    admission.on_response("n1", AnnounceResponse(Verdict.REMOVED, "not in my log", configuration=configuration))
    assert context.reasons == (["not in my log"] if believed else [])


def test_a_refusal_ends_when_no_peer_knows_a_leader():
    """It would hide a lost majority in `/readyz`, and in the error of `Node.start`."""
    begin = SnapshotMeta(0, 0, Configuration(OTHERS, ("n1", "n2", "n3")))
    stored = Stored("n4", 4, HardState(), begin, (), (), EntryId(0, 0), committed=0, applied=0)
    replica = SimpleNamespace(node="n4", raft=Raft(Config(), stored, random.Random(1)))
    member = MemberInfo(incarnation=4, peer_address="host:4", joins=True)
    protocol = JoinProtocol(replica, member, lambda node, value: True, Context())
    protocol.on_response("n1", AnnounceResponse(Verdict.WAIT, "busy"))
    protocol.on_response("n2", AnnounceResponse(Verdict.ASK_LEADER))
    assert protocol.refusal == "busy"
    protocol.on_response("n1", AnnounceResponse(Verdict.ASK_LEADER))
    assert protocol.refusal == ""


def test_a_removed_node_does_not_ask_to_join_while_it_stops() -> None:
    """It was removed before it had caught up. The leader would add it again, and keep a member that is gone."""
    begin = SnapshotMeta(0, 0, Configuration(OTHERS, ("n1", "n2", "n3")))
    raft = Raft(
        Config(), Stored("n4", 4, HardState(), begin, (), (), EntryId(0, 0), committed=0, applied=0), random.Random(1)
    )
    replica: Any = SimpleNamespace(node="n4", raft=raft, versions=FixedVersions())
    context: Any = Context()
    sent: list[object] = []
    member = MemberInfo(incarnation=4, peer_address="host:4", joins=True)
    protocol = JoinProtocol(replica, member, lambda node, value: sent.append(value) is None, context)
    protocol.tick(ANNOUNCE_INTERVAL_MS)
    assert sent
    sent.clear()
    protocol.on_response("n1", AnnounceResponse(Verdict.REMOVED, "removed", configuration=8))
    protocol.tick(2 * ANNOUNCE_INTERVAL_MS)
    assert (context.reasons, sent) == (["removed"], [])


@pytest.mark.parametrize(
    ("voters", "outgoing", "committed", "stops"),
    [
        (("n1",), (), 8, True),
        (("n1", "n2"), (), 8, True),
        (("n1", "n2", "n3"), (), 8, False),
        (("n2", "n3"), ("n1",), 8, True),
        (("n2", "n3"), (), 8, False),
        (("n1", "n2"), ("n1", "n2", "n3"), 7, False),
    ],
)
def test_node_with_uncertain_tail_stops_if_no_quorum_can_form(
    voters: tuple[str, ...], outgoing: tuple[str, ...], committed: int, stops: bool
) -> None:
    """An election needs its vote, and its vote needs a leader. It asks the others first, and stops with advice if
    none leads."""
    configuration = Configuration(OTHERS, voters, outgoing)
    begin = SnapshotMeta(7, 2, Configuration(OTHERS, ("n1", "n2", "n3")))
    last = EntryId(8, 2)
    stored = Stored(
        "n1",
        1,
        HardState(2),
        begin,
        (last,),
        (),
        last,
        ((8, configuration),),
        committed=committed,
        applied=7,
        suspect=9,
    )
    raft = Raft(Config(), stored, random.Random(1))
    asked: set[object] = set()

    def send(node: str, value: object) -> bool:
        asked.add(value)
        return True

    admission = JoinProtocol(
        SimpleNamespace(node="n1", raft=raft, versions=FixedVersions()),
        MemberInfo(incarnation=1, peer_address="host:1"),
        send,
        Context(),  # type: ignore[arg-type]  # nobody to seek
    )
    raft.step(Heartbeat("n2", "n1", 2, 2, 0, 1))
    for now_ms in range(0, 2 * ELECTABILITY_CHECK_MS, ANNOUNCE_INTERVAL_MS):
        admission.tick(now_ms)
    raft.become_follower(3, None)
    for now_ms in range(
        2 * ELECTABILITY_CHECK_MS, 3 * ELECTABILITY_CHECK_MS - ANNOUNCE_INTERVAL_MS, ANNOUNCE_INTERVAL_MS
    ):
        admission.tick(now_ms)
    assert asked
    if stops:
        with pytest.raises(Corrupt, match=r"n1 may lack entries up to 9 .*`raftkv recover --data-dir"):
            admission.tick(3 * ELECTABILITY_CHECK_MS)
    else:
        admission.tick(3 * ELECTABILITY_CHECK_MS)


def test_replacing_a_wiped_member_is_advised_only_once_the_leader_can_do_it():
    leader = SingleReplica([Entry(1, 1, EntryKind.NOOP, b"")])
    leader.lead()
    responses = []
    member = MemberInfo(incarnation=1, peer_address="host:1")
    protocol = JoinProtocol(leader.replica, member, lambda node, response: responses.append(response), None)
    wiped = Announce(22, "host:2", joins=True)
    protocol.on_announce("n2", wiped)
    leader.replica.receive("n2", AppendResponse("n2", "n1", leader.replica.raft.term, 22, 0))
    protocol.on_announce("n2", wiped)
    assert [response.verdict for response in responses] == [Verdict.WAIT, Verdict.REFUSED]
    assert ["raftkv member replace n2" in response.reason for response in responses] == [False, True]


def test_a_node_without_a_leader_seeks_its_contacts_at_their_last_addresses():
    """One has moved, and one is no member at present. It may be added again, and be the last one left."""
    begin = SnapshotMeta(7, 2, JOINED)
    stored = Stored("n4", 4, HardState(2), begin, (), (), EntryId(7, 2), committed=7, applied=7)
    raft, sought = Raft(Config(), stored, random.Random(1)), {}
    protocol = JoinProtocol(
        SimpleNamespace(node="n4", raft=raft, versions=FixedVersions()),
        MemberInfo(incarnation=4, peer_address="host:4"),
        lambda node, value: True,
        SimpleNamespace(seek=sought.__setitem__),
        {"n1": "earlier:1", "n9": "host:9"},
    )
    raft.step(Heartbeat("n2", "n4", 2, 2, 0, 1))
    protocol.tick(0)
    raft.become_follower(3, None)
    protocol.tick(LEADERLESS_ANNOUNCE_MS)
    assert sought == {"n1": "host:1", "n9": "host:9"}
