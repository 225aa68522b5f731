"""A node with a diverged state serves nothing from it, even after a restart, until it has installed a snapshot."""

import random
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any, cast

import pytest

from raftkv.codec.peer_messages import Quarantine
from raftkv.errors import DiskFull, StorageError
from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import Failure, Reply
from raftkv.node.replica.interfaces import ReplicaSettings, Runtime
from raftkv.node.replica.quarantine import PAUSE_TICKS, QuarantineMarker
from raftkv.node.replica.replica import Replica
from raftkv.node.replica.snapshot_transfer import SnapshotSender
from raftkv.raft.eligibility import LAST_RESORT_TIMEOUTS
from raftkv.raft.messages import InstallSnapshot, SnapshotRequest
from raftkv.raft.ready import Role
from raftkv.sim.env.disk import SimDisk
from tests.node.replica.single_node import Node

WRONG = "the state here differs from the majority's at index 2: n2 leads term 1"


class Forgetful(Replica):
    """Quarantines itself and writes nothing down."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._quarantine_marker.mark = lambda reason: None  # type: ignore[method-assign]


def test_a_quarantine_outlives_the_process() -> None:
    """A quarantined node restarts without a state, serves nothing, and keeps requesting a snapshot."""
    node = Node(SimDisk(random.Random(1)))
    assert (node.replica.applied_index, node.replica.ready_to_serve) == (4, True)
    node.is_quarantined()
    for _ in range(2):
        node = node.loses_power()
        assert (node.replica.raft.quarantined, node.replica.ready_to_serve) == (WRONG, False)
        assert SnapshotRequest("n1", "n2", 1, 7, WRONG) in node.sent


def _serves_after_a_restart(replica_type: type[Replica]) -> bool:
    node = Node(SimDisk(random.Random(1)), replica_type)
    node.is_quarantined()
    assert not node.replica.ready_to_serve
    return node.loses_power(replica_type).replica.ready_to_serve


def test_a_quarantine_that_is_not_written_is_caught() -> None:
    """Planted: a quarantine that only the process knows is gone when it is, and the wrong state is served again."""
    assert _serves_after_a_restart(Forgetful)
    assert not _serves_after_a_restart(Replica)


def test_a_leader_without_a_state_vouches_for_nothing() -> None:
    """A node with a corrupt log gives entries up because a leader has them in its state: one that leads as a last resort has none."""
    healthy = Node(SimDisk(random.Random(1)))
    assert not healthy.replica.is_authoritative
    healthy.leads()
    assert healthy.replica.is_authoritative
    quarantined = Node(SimDisk(random.Random(1)))
    quarantined.is_quarantined()
    for _ in range(LAST_RESORT_TIMEOUTS * quarantined.replica.raft.config.election_ticks):
        quarantined.replica.tick(1)
    quarantined.leads()
    assert (quarantined.replica.raft.role, quarantined.replica.is_authoritative) == (Role.LEADER, False)


def test_a_quarantine_takes_effect_before_it_is_durable() -> None:
    """The disk may take its time: nothing is served meanwhile."""
    node = Node(SimDisk(random.Random(1)))
    node.is_quarantined(background=False)
    assert (node.state.quarantined, node.replica.ready_to_serve) == (None, False)
    node.settle()
    assert node.state.quarantined == WRONG


@pytest.mark.parametrize("rebuilt", [False, True])
def test_a_long_read_is_not_answered_from_a_wrong_state(rebuilt: bool) -> None:
    """A background read of a diverged state is discarded, even if the state has been replaced by then."""
    node = Node(SimDisk(random.Random(1)))
    told: list[Reply] = []
    node.replica.read_in_background(Get(b"key"), told.append)
    long_read = node.work.popleft()
    node.is_quarantined()
    if rebuilt:
        node.is_rebuilt()
    assert node.replica.ready_to_serve is rebuilt
    long_read()
    assert [type(reply) for reply in told] == [Failure]
    assert "CLUSTERDOWN" in str(told)


def test_a_snapshot_ends_the_quarantine_for_good() -> None:
    """Once another state has taken the place of the wrong one the node serves, also after a restart."""
    node = Node(SimDisk(random.Random(1)))
    node.is_quarantined()
    node = node.loses_power()
    node.is_rebuilt()
    assert (node.replica.raft.quarantined, node.replica.ready_to_serve, node.replica.applied_index) == (None, True, 4)
    node = node.loses_power()
    assert (node.replica.raft.quarantined, node.replica.ready_to_serve, node.replica.applied_index) == (None, True, 4)


def test_a_late_quarantine_order_leaves_the_state_that_came_since() -> None:
    """A repeated quarantine order is ignored after the repair, unless it names an index reported from the new state."""
    node = Node(SimDisk(random.Random(1)))
    node.is_quarantined()
    node.is_rebuilt()
    node.replica.receive("n2", Quarantine(2, "n2 leads term 1"))
    assert node.replica.ready_to_serve
    node.replica.receive("n2", Quarantine(4, "n2 leads term 1"))
    assert not node.replica.ready_to_serve


def test_a_quarantine_marker_that_found_no_space_is_tried_again() -> None:
    """The node stays quarantined meanwhile, and the marker is on disk when there is space."""
    node = Node(SimDisk(random.Random(1)))
    node.disk.capacity_bytes = sum(map(len, node.disk.files().values()))
    node.is_quarantined()
    assert (node.state.quarantined, node.replica.ready_to_serve) == (None, False)
    node.disk.capacity_bytes = None
    for _ in range(PAUSE_TICKS + ReplicaSettings().heartbeat_ticks):
        node.replica.tick(1)
    node.settle()
    assert node.state.quarantined == WRONG


def test_a_quarantine_marker_that_cannot_be_written_stops_the_node() -> None:
    """An error of the disk is one, whatever was to be written."""
    node = Node(SimDisk(random.Random(1)))
    node.disk.fail_at(node.disk.operations + 3, StorageError("Input/output error"))
    with pytest.raises(StorageError, match="Input/output"):
        node.is_quarantined()


def test_only_the_leader_can_order_a_quarantine() -> None:
    """Only the leader compares, so only its word counts."""
    node = Node(SimDisk(random.Random(1)))
    node.replica.receive("n3", Quarantine(2, "n3 leads term 1"))
    node.settle()
    assert (node.state.quarantined, node.replica.ready_to_serve) == (None, True)


def _leader() -> Node:
    node = Node(SimDisk(random.Random(1)))
    node.leads()
    return node


def _quarantines_itself_with_a_checkpoint(node: Node) -> None:
    """A checkpoint is being sent when the leader finds that its state is wrong."""
    node.is_asked_for_a_snapshot()
    node.settle()
    assert len(node.checkpoints) == 1
    node.finds_itself_wrong()


def _quarantines_itself_while_making_a_checkpoint(node: Node) -> None:
    """A checkpoint is about to be made when the leader finds that its state is wrong."""
    node.is_asked_for_a_snapshot()
    node.settle(background=False)
    assert len(node.work) == 1
    node.finds_itself_wrong(background=False)
    node.settle()


def _quarantines_itself_when_asked_for_a_checkpoint(node: Node) -> None:
    """The core has just said that a peer needs a snapshot, and nothing has been done about it."""
    node.is_asked_for_a_snapshot()
    node.finds_itself_wrong()


MOMENTS = [
    _quarantines_itself_with_a_checkpoint,
    _quarantines_itself_while_making_a_checkpoint,
    _quarantines_itself_when_asked_for_a_checkpoint,
]


@pytest.mark.parametrize("happens", MOMENTS)
def test_a_quarantined_leader_discards_its_checkpoints(happens: Callable[[Node], None]) -> None:
    """At whatever moment it happens, no checkpoint of the wrong state is there afterwards, so that none can be offered when the node leads
    again."""
    node = _leader()
    happens(node)
    node.settle()
    assert node.replica.raft.role is Role.FOLLOWER
    assert node.checkpoints == []


@pytest.mark.parametrize("happens", MOMENTS)
def test_a_checkpoint_that_is_kept_is_caught(happens: Callable[[Node], None], monkeypatch: pytest.MonkeyPatch) -> None:
    """Planted: a leader that only ends its transfers, as any that steps down does, has the wrong state available for another minute."""
    monkeypatch.setattr(SnapshotSender, "distrust", SnapshotSender.stop_all)
    monkeypatch.setattr(Replica, "_send", _send_whatever)
    node = _leader()
    happens(node)
    node.settle()
    assert len(node.checkpoints) == 1


def _send_whatever(self: Replica, messages: Sequence[Any]) -> None:
    for message in messages:
        if message.to == self.node:
            self.raft.step(message)
        elif isinstance(message, InstallSnapshot):
            self._sender.start(message)
        else:
            self._runtime.send(message.to, message)


def test_a_mark_that_waited_for_space_is_not_put_on_the_state_that_came_since() -> None:
    """The new state may be live on the disk before the replica has heard of it: the mark was for the one before, and is not put up."""
    node = Node(SimDisk(random.Random(1)))
    jobs: list[Callable[[], None]] = []
    runtime = cast("Runtime", SimpleNamespace(background=lambda work, done: jobs.append(lambda: done(work()))))
    mark = QuarantineMarker(node.state, runtime, node.replica.events)
    mark.mark(WRONG)
    node.is_quarantined()
    node.is_rebuilt()
    jobs.pop()()
    mark.tick(PAUSE_TICKS)
    assert node.state.quarantined is None
    mark.mark(WRONG)
    jobs.pop()()
    assert node.state.quarantined == WRONG


def test_a_marker_that_found_no_space_is_retried_after_a_pause() -> None:
    """However long the node has run, it waits before it tries again."""
    tried: list[str] = []

    def no_space(work: Callable[[], object], done: Callable[[object], None]) -> None:
        tried.append("once more")
        done(DiskFull("no space"))

    node = Node(SimDisk(random.Random(1)))
    mark = QuarantineMarker(node.state, cast("Runtime", SimpleNamespace(background=no_space)), node.replica.events)
    mark.tick(1_000)
    mark.mark(WRONG)
    mark.tick(1_000 + PAUSE_TICKS - 1)
    assert len(tried) == 1
    mark.tick(1_000 + PAUSE_TICKS)
    assert len(tried) == 2
