"""A follower with a full disk comes back once the data is deleted, in a simulated cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import Health
from raftkv.replica import state_drop
from raftkv.replica.interfaces import ReplicaSettings
from raftkv.replica.state_drop import DROPPED, STALL_MS
from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.disk import Survival
from raftkv.sim.env.store import ModelStore
from raftkv.sim.sweeps.harness import TUNING, Fault, Harness
from raftkv.storage.state import directory
from tests.replica.single_replica import SingleReplica, noops

MIB = 1 << 20
SMALL = replace(
    TUNING,
    config=replace(TUNING.config, max_append_bytes=4_096, max_inflight_bytes=8_192),
    replica=replace(TUNING.replica, compact_bytes=8_192, reserve_bytes=4_000, compaction_reserve_bytes=4_000),
)


@contextmanager
def full_follower(fault: Fault | None = None) -> Iterator[Harness]:
    """Yield a cluster whose data has outgrown the disk of n3."""
    harness = Harness("n3", fault, SMALL)
    with pytest.MonkeyPatch.context() as patch, capture_logs(harness.trace, harness.world):
        for module in (directory, state_drop):
            patch.setattr(module, "SPARE_BYTES", 30_000)
        harness.form()
        for _ in range(20):
            harness.write(1, 3_000)
        harness.settle()
        disk = harness["n3"].disk
        disk.capacity_bytes = sum(map(len, disk.files().values())) + 6_000
        for _ in range(40):
            harness.write(1, 3_000)
        harness.wait(2 * STALL_MS)
        yield harness


def delete_most(harness: Harness) -> None:
    keys = [*harness.acknowledged][5:]
    for key in keys:
        del harness.acknowledged[key]
    harness["n1"].open_client(0)
    harness["n1"].submit(0, [[b"DEL", *keys]])


def has_dropped(harness: Harness) -> bool:
    return harness.trace.counts["state_dropped"] > 0


@pytest.mark.long
def test_deleting_data_brings_a_full_follower_back():
    """Until then it keeps its state, because the leader's would not fit in its place."""
    with full_follower() as harness:
        assert harness["n3"].replica.space.is_blocked
        assert not has_dropped(harness)
        delete_most(harness)
        harness.until("n3 has dropped its state", lambda: has_dropped(harness))
        harness.settle()
        harness.stop("n2")
        harness.write(2)


@pytest.mark.long
def test_a_follower_that_gets_space_keeps_its_state():
    """It catches up as any other follower does."""
    with full_follower() as harness:
        harness["n3"].disk.capacity_bytes = None
        delete_most(harness)
        assert not harness.until("n3 has dropped its state", lambda: has_dropped(harness), 2 * STALL_MS, must=False)
        harness.settle()


@pytest.mark.long
def test_the_leader_may_fail_after_a_follower_has_dropped_its_state():
    """The follower votes for the third node, and gets the snapshot from it."""
    with full_follower() as harness:
        delete_most(harness)
        while not has_dropped(harness) and harness.schedule.now_us < 60_000_000:
            harness.schedule.step()
        assert harness["n3"].replica.raft.quarantined == DROPPED
        harness.stop("n1")
        harness.write(2)
        harness.go("n1")
        harness.settle()


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("survival", list(Survival))
@pytest.mark.parametrize("operation", range(1, 40, 2))
def test_a_crash_while_the_state_is_dropped_or_replaced_is_survived(operation, survival, monkeypatch):
    """The node restarts with its old state, none or the new one."""
    drop = directory.StateDirectory.drop
    with full_follower() as harness:
        node = harness["n3"]

        def crashing(state, reason):
            if harness.fault is None:
                harness.fault = Fault(node.disk.operations + operation, survival)
                harness.begin()
                node._started_without_state = True  # so that the checker lets a restart find none
            drop(state, reason)

        monkeypatch.setattr(directory.StateDirectory, "drop", crashing)
        delete_most(harness)
        harness.until("n3 has crashed", lambda: harness.write(1) and harness.crashes > 0)
        harness.settle()


def drops_after_reports(*reports: Health) -> bool:
    """Return whether a full follower at index 10 drops its state after these reports of n2, which leads, and n3."""
    with pytest.MonkeyPatch.context() as patch:
        node = SingleReplica(noops(10), settings=ReplicaSettings(reserve_bytes=MIB, compaction_reserve_bytes=MIB))
        patch.setattr(node.state, "free_bytes", lambda: 0)
        patch.setattr(ModelStore, "size_bytes", lambda store: 100 * MIB)
        node.commit()
        node.persist()
        node.replica.log_full(True)
        for peer, report in zip(("n2", "n3"), reports, strict=False):
            node.replica.receive(peer, report)
        for _ in range(2 * STALL_MS // ReplicaSettings().tick_ms):
            node.commit()
            node.tick(1)
        return node.replica.raft.quarantined == DROPPED


def test_a_state_is_dropped_only_if_a_majority_has_a_newer_one():
    """A peer without a state, or one that has lost its data, does not count."""
    ahead = Health((), 0, 20, None, "", state_bytes=MIB)
    assert drops_after_reports(ahead, ahead)
    assert not drops_after_reports(ahead)
    assert not drops_after_reports(ahead, replace(ahead, applied=10))
    assert not drops_after_reports(ahead, replace(ahead, quarantined=DROPPED))
    assert not drops_after_reports(ahead, replace(ahead, admitted=False))


def test_only_entries_that_a_majority_has_applied_are_discarded():
    """The others may have their only second copy here."""
    ahead = Health((), 0, 20, None, "", state_bytes=MIB)
    node = SingleReplica(noops(10))
    node.replica.raft.request_snapshot(DROPPED)
    node.replica.receive("n2", ahead)
    node.replica.receive("n3", replace(ahead, applied=6))
    node.commit()
    node.tick(2 * ReplicaSettings().heartbeat_ticks)
    assert node.replica.raft.log.begin.index == 6


def test_a_state_is_kept_unless_the_leader_has_one_that_fits():
    """An older release reports no size."""
    for state_bytes in (0, 50 * MIB):
        ahead = Health((), 0, 20, None, "", state_bytes=state_bytes)
        assert not drops_after_reports(ahead, ahead)


@pytest.mark.long
def test_a_leader_whose_state_precedes_the_discarded_entries_can_commit():
    """A crash takes n2 back before the last entry. It needs n3 to commit that, before n3 can use its snapshot."""
    harness = Harness("n3", None, SMALL)
    with capture_logs(harness.trace, harness.world):
        harness.form()
        for _ in range(3):
            harness.write(1)
        harness.settle()
        replica = harness["n3"].replica
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(directory, "SPARE_BYTES", 1 << 60)  # no snapshot arrives before the failures
            harness["n3"].run(replica._drop_state)
            harness.until("n3 has discarded its log", lambda: replica.raft.log.begin.index == replica.raft.log.last)
            harness.stop("n1")
            harness.stop("n2")
        harness.go("n2")
        harness.write(2)
        harness.go("n1")
        harness.settle()
