"""Leadership transfer: only to an eligible node, with a timeout, and without loss of safety."""

import pytest

from raftkv.errors import Busy, InvalidRequest
from raftkv.raft.changes import Change
from raftkv.raft.messages import (
    AppendRejected,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    Message,
    TimeoutNow,
    Vote,
)
from raftkv.raft.ready import Role
from raftkv.raft.types import EntryId
from tests.raft.bare import (
    ELECTION,
    HEARTBEAT,
    bare,
    batch,
    hears,
    leading,
    leading_four,
    role_of,
    settle,
    take,
    ticks,
    wins,
)
from tests.raft.network import Network, formed


def orders(messages: list[Message]) -> list[Message]:
    """The orders to campaign among `messages`."""
    return [message for message in messages if isinstance(message, TimeoutNow)]


def test_an_up_to_date_target_gets_timeout_now_at_once() -> None:
    raft = leading(1)
    settle(raft)
    raft.transfer_leadership("n2")
    assert settle(raft) == [TimeoutNow("n1", "n2", 2, 101)]


def test_a_lagging_target_gets_timeout_now_once_caught_up() -> None:
    raft = leading(1)
    settle(raft)
    raft.propose(b"a")
    raft.propose(b"b")
    raft.transfer_leadership("n2")
    assert orders(settle(raft)) == []
    assert orders(hears(raft, AppendResponse("n3", "n1", 2, 103, 4), AppendResponse("n2", "n1", 2, 102, 3))) == []
    assert orders(hears(raft, AppendResponse("n2", "n1", 2, 102, 4))) == [TimeoutNow("n1", "n2", 2, 101)]


def test_a_target_that_must_be_probed_again_is_waited_for() -> None:
    """A rejection in the middle of a transfer delays it and nothing else."""
    raft = leading(1, acknowledge=False)
    settle(raft)
    raft.transfer_leadership("n2")
    assert orders(hears(raft, AppendRejected("n2", "n1", 2, 102, 1, 0, 0, 0))) == []
    assert orders(hears(raft, AppendResponse("n2", "n1", 2, 102, 2))) == [TimeoutNow("n1", "n2", 2, 101)]


def test_transfer_tries_the_next_follower_after_a_timeout() -> None:
    raft = leading(1)
    settle(raft)
    hears(raft, AppendResponse("n2", "n1", 2, 102, 2), AppendResponse("n3", "n1", 2, 103, 2))
    asked = []
    for name in ("n2", "n3", "n2"):
        assert raft.transfer_to_any({"n2", "n3"}) == name
        assert raft.transfer_to_any({"n2", "n3"}) is None
        asked += orders(settle(raft))
        hears(raft, HeartbeatResponse("n2", "n1", 2, 102, 1), HeartbeatResponse("n3", "n1", 2, 103, 1))
        ticks(raft, ELECTION)
    assert [message.to for message in asked] == ["n2", "n3", "n2"]


def test_nobody_is_given_way_to_who_is_behind_or_not_able() -> None:
    """A lagging or ineligible follower is never a transfer target: the transfer would fail, and block proposals meanwhile."""
    raft = leading(1)
    settle(raft)
    raft.propose(b"a")
    settle(raft)
    hears(raft, AppendResponse("n2", "n1", 2, 102, 3))
    assert raft.transfer_to_any({"n3", "n9"}) is None
    raft.propose(b"b")
    assert orders(settle(raft)) == []


@pytest.mark.parametrize(
    "answer", [HeartbeatResponse("n2", "n1", 2, 999, 1), HeartbeatResponse("n2", "n1", 2, 102, 1, False)]
)
def test_a_target_that_does_not_count_is_refused(answer: HeartbeatResponse) -> None:
    """A wiped node, or one with an uncertain tail, cannot win. The transfer is refused at once, and proposals continue."""
    raft = leading(1)
    settle(raft)
    hears(raft, answer)
    with pytest.raises(InvalidRequest, match="does not count"):
        raft.transfer_leadership("n2")
    raft.propose(b"a")


def test_a_learner_is_refused() -> None:
    """A node that does not vote cannot lead."""
    raft = leading(1, configuration=formed("n1", "n2", "n3", learners=("n4",)))
    with pytest.raises(InvalidRequest, match="not a voter"):
        raft.transfer_leadership("n4")


def test_a_refused_proposal_leaves_nothing() -> None:
    """A proposal that is refused during a transfer enters no log."""
    raft = leading(1)
    settle(raft)
    last = raft.last_index
    raft.transfer_leadership("n2")
    with pytest.raises(Busy, match="n2"):
        raft.propose(b"a")
    assert raft.last_index == last
    assert [type(message) for message in settle(raft)] == [TimeoutNow]


def test_a_target_that_is_lost_is_given_up() -> None:
    """When the target crashes in the middle, the leader serves again after an election timeout at most (rule leadership-transfer-ends)."""
    raft = leading(1)
    settle(raft)
    raft.transfer_leadership("n2")
    settle(raft)
    raft.peer_lost("n2")
    for _ in range(ELECTION):
        ticks(raft, 1)
        hears(raft, HeartbeatResponse("n3", "n1", 2, 103, 1))
    assert raft.propose(b"a") == EntryId(3, 2)
    raft.transfer_leadership("n3")
    settle(raft)
    assert [order.to for order in orders(hears(raft, AppendResponse("n3", "n1", 2, 103, 3)))] == ["n3"]


def test_a_late_win_of_a_given_up_transfer_is_an_ordinary_election() -> None:
    """A target that campaigns after it was given up may still win; the old leader follows, and its log is kept."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network["n1"].raft.transfer_leadership("n2")
    network["n1"].settle()
    (order,) = [flight for flight in network.flights if isinstance(flight.message, TimeoutNow)]
    for _ in range(ELECTION):
        network.tick()
        network.stabilize(["n1", "n3"])
    network.propose("n1", b"a")
    network.stabilize(["n1", "n3"])
    network.flights.remove(order)
    network.flights.insert(0, order)
    network.stabilize()
    for _ in range(2 * ELECTION):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert b"a" in [entry.payload for entry in leader.disk.entries]


def test_a_crash_in_the_middle_leaves_no_transfer() -> None:
    """The leader crashes in the middle of a transfer and leads again later: it takes proposals (rule leadership-transfer-ends)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network["n1"].raft.transfer_leadership("n2")
    network["n1"].crash()
    network.flights.clear()
    network["n1"].start()
    network.elect("n1")
    network.propose("n1", b"a")
    network.stabilize()
    assert network["n3"].machine == network["n1"].machine


def test_stepping_down_ends_a_transfer() -> None:
    """A later leadership of the same node is not in transfer."""
    raft = leading(1)
    raft.transfer_leadership("n2")
    raft.step_down()
    settle(raft)
    wins(raft)
    assert raft.propose(b"a") == EntryId(4, 3)
    assert orders(settle(raft)) == []


def test_an_order_from_anybody_but_the_leader_is_ignored() -> None:
    """A follower obeys TimeoutNow only from its own leader."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    assert hears(raft, TimeoutNow("n3", "n1", 1, 103), TimeoutNow("n2", "n1", 0, 102)) == []
    assert role_of(raft) is Role.FOLLOWER
    sent = hears(raft, TimeoutNow("n2", "n1", 1, 102))
    assert sent == [Vote("n1", peer, 2, 101, 1, 1, True) for peer in ("n2", "n3")]


@pytest.mark.parametrize("doubt", ["suspect", "quarantined", "learner", "wiped"])
def test_a_node_that_cannot_lead_ignores_the_order(doubt: str) -> None:
    """Learners, wiped nodes and nodes with uncertain data ignore TimeoutNow."""
    raft = {
        "suspect": lambda: bare(1, suspect=9),
        "quarantined": lambda: bare(1, quarantined="the state is wrong"),
        "learner": lambda: bare(1, configuration=formed("n2", "n3", learners=("n1",))),
        "wiped": lambda: bare(1, incarnation=999),
    }[doubt]()
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1), TimeoutNow("n2", "n1", 1, 102))
    assert (raft.role, raft.term) == (Role.FOLLOWER, 1)


def test_heartbeats_go_on_during_a_transfer() -> None:
    """A failed transfer therefore causes no election."""
    raft = leading(1)
    settle(raft)
    raft.transfer_leadership("n2")
    settle(raft)
    assert {message.to for message in ticks(raft, HEARTBEAT) if isinstance(message, Heartbeat)} == {"n2", "n3"}


def test_a_transfer_does_not_hold_back_an_entry_that_is_ready_to_be_sent():
    raft = leading(1)
    raft.propose(b"a")
    raft.transfer_leadership("n2")
    assert [sent.entries for sent in take(raft).messages if sent.to == "n2"] == [(batch(3, 2, b"a"),)]


def test_a_removed_leader_transfers_only_to_a_voter_that_counts():
    raft = leading_four()
    raft.propose_change(Change(removed=("n1",)))
    sent = settle(raft)
    for index in (3, 4):  # the joint configuration, and the final one
        sent += hears(
            raft,
            AppendResponse("n2", "n1", 2, 102, index, counts=False),
            AppendResponse("n3", "n1", 2, 103, index),
            AppendResponse("n4", "n1", 2, 104, index),
        )
    sent += ticks(raft, 1)
    assert [message.to for message in sent if isinstance(message, TimeoutNow)] == ["n3"]
