"""What a replica accepts as its disk or its quota runs out, and what it frees."""

import pytest

from raftkv.codec.peer_messages import FileInfo, Health
from raftkv.errors import DiskFull, Unavailable
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.node.replica.disk_space import DISK_FULL, FOLLOWERS_FULL, HEADROOM_BYTES
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.raft.messages import AppendResponse
from raftkv.raft.types import SnapshotMeta
from raftkv.sim.env.store import ModelStore
from tests.node.replica.single_replica import SingleReplica, noops

MIB = 1 << 20
CHECK_TICKS = ReplicaSettings().heartbeat_ticks


class Leader(SingleReplica):
    """A leader with a reserve of 8 MiB, whose free space and state size the test sets."""

    def __init__(self, patch: pytest.MonkeyPatch, **settings: int) -> None:
        super().__init__(noops(10), settings=ReplicaSettings(reserve_bytes=8 * MIB, **settings))
        self.free_bytes, self.store_bytes = 1 << 40, 0
        patch.setattr(self.state, "free_bytes", lambda: self.free_bytes)
        patch.setattr(ModelStore, "size_bytes", lambda store: self.store_bytes)
        self.lead()

    def hear(self, peer: str, *, full: bool = False, match: int = 11) -> None:
        self.replica.receive(peer, AppendResponse(peer, "n1", self.replica.term, int(peer[1]), match))
        self.replica.receive(peer, Health((), 0, 0, None, "", refusing_writes="full" * full))

    def check(self) -> GrowthLimit | None:
        self.replica.space.check()
        return self.replica.growth_limit


def test_the_reserve_leaves_room_to_compact_the_state(monkeypatch: pytest.MonkeyPatch) -> None:
    """Growth stops there, and entries are still appended."""
    leader = Leader(monkeypatch, compaction_reserve_bytes=100 * MIB)
    assert leader.check() is None
    leader.free_bytes, leader.store_bytes = 48 * MIB, 20 * MIB
    assert leader.check() == GrowthLimit(10 * MIB)
    leader.store_bytes = 41 * MIB
    assert leader.check() == GrowthLimit(0, DISK_FULL)
    assert leader.replica.propose(b"delete").index == 12


def test_the_quota_stops_growth_until_the_state_has_shrunk(monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk does not count as full."""
    leader = Leader(monkeypatch, quota_bytes=10 * MIB)
    leader.store_bytes = 10 * MIB
    limit = leader.check()
    assert limit is not None
    assert (limit.room_bytes, "quota_bytes" in limit.reason, leader.replica.space.disk_is_full) == (0, True, False)
    leader.store_bytes = 7 * MIB
    assert leader.check() == GrowthLimit(3 * MIB)


def test_a_log_without_a_spare_segment_takes_what_fits_its_last(monkeypatch: pytest.MonkeyPatch) -> None:
    """A write that cannot complete would depose the leader, and end the reads too."""
    leader = Leader(monkeypatch)
    leader.replica.log_full(True)
    leader.room_bytes = MIB
    leader.replica.propose(b"delete")
    with pytest.raises(Unavailable):
        leader.replica.propose(bytes(MIB))


def test_a_leader_does_not_fill_the_followers_that_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise not even a delete could be committed. One full follower of two is not needed."""
    leader = Leader(monkeypatch)
    leader.hear("n2", full=True)
    leader.hear("n3")
    assert leader.check() is None
    leader.hear("n3", full=True)
    assert leader.check() == GrowthLimit(MIB)
    leader.replica.propose(bytes(MIB))
    assert leader.check() == GrowthLimit(0, FOLLOWERS_FULL)
    leader.hear("n3")
    assert leader.check() is None


def test_a_full_disk_trims_the_log_to_what_peers_lack(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log is far below its limit."""
    leader = Leader(monkeypatch)
    leader.hear("n2")
    leader.hear("n3", match=10)
    leader.segments = 2
    for free_bytes, begin in ((1 << 40, 0), (0, 10)):
        leader.free_bytes = free_bytes
        leader.check()
        leader.tick(CHECK_TICKS)
        leader.run_jobs()
        assert leader.replica.raft.log.begin.index == begin


def test_a_store_that_cannot_compact_is_reopened(monkeypatch: pytest.MonkeyPatch) -> None:
    """That needs less space than the reserve."""
    leader = Leader(monkeypatch)
    stuck, leader.free_bytes = leader.state.store, 2 * MIB
    monkeypatch.setattr(ModelStore, "reclaim", lambda store, urgent: store is not stuck)
    leader.tick(CHECK_TICKS)
    leader.run_jobs()
    assert leader.state.store is not stuck
    assert leader.replica.ready_to_serve
    assert leader.replica.space.is_writable()


def test_garbage_does_not_exhaust_the_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nor does it raise the alert, until the store's slack is used up too."""
    leader = Leader(monkeypatch, quota_bytes=10 * MIB)
    monkeypatch.setattr(ModelStore, "quota_slack_bytes", lambda store: 5 * MIB)
    for leader.store_bytes, over in ((12 * MIB, False), (15 * MIB, True)):
        leader.check()
        assert leader.replica.space.over_quota == (leader.replica.space.quota_used_bytes >= 10 * MIB) == over


def test_a_nearly_full_disk_is_freed_while_writes_are_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log is trimmed, and the state is compacted once."""
    leader, erased = Leader(monkeypatch, compaction_reserve_bytes=100 * MIB), []
    monkeypatch.setattr(ModelStore, "erase_deleted", lambda store: erased.append(store.size_bytes()))
    leader.hear("n2")
    leader.segments, leader.free_bytes, leader.store_bytes = 2, 48 * MIB, 20 * MIB
    assert leader.check() == leader.check() == GrowthLimit(10 * MIB)
    leader.tick(CHECK_TICKS)
    leader.run_jobs()
    assert erased == [20 * MIB]
    assert leader.replica.raft.log.begin.index >= 10


def test_a_snapshot_that_does_not_fit_claims_the_space_of_the_history(monkeypatch: pytest.MonkeyPatch) -> None:
    """The claim ends once a snapshot fits."""
    leader = Leader(monkeypatch)
    state, space, leader.free_bytes = leader.state, leader.replica.space, 200 * MIB
    monkeypatch.setattr(state._disk, "free_space", state.free_bytes)
    with pytest.raises(DiskFull):
        state.stage("x", SnapshotMeta(50, 1), [FileInfo("a", 180 * MIB, 0)])
    assert space.needed_bytes + HEADROOM_BYTES > leader.free_bytes
    state.stage("y", SnapshotMeta(50, 1), [FileInfo("b", 1, 0)])
    assert space.needed_bytes + HEADROOM_BYTES < leader.free_bytes


def test_a_log_limit_below_one_segment_does_not_compact_continually(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compacting cannot shrink the only segment."""
    leader = Leader(monkeypatch, compact_bytes=MIB)
    leader.size_bytes, begins = MIB + 1, set()
    for _ in range(3):
        leader.hear("n2")
        leader.tick(CHECK_TICKS)
        leader.run_jobs()
        begins.add(leader.replica.raft.log.begin.index)
    assert begins == {9}
