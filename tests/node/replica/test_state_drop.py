"""A follower with a full disk comes back once the data is deleted, in a simulated cluster."""

import random
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

import pytest
from msgspec.structs import replace

from raftkv.codec.peer_messages import FileInfo, Health, SnapshotChunkRequest, SnapshotDone, SnapshotOffer
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.state_drop import DROPPED, StateDrop
from raftkv.node.replica.store_lifecycle import StorePhase
from raftkv.raft.messages import Append, AppendResponse, InstallSnapshot, SnapshotRequest
from raftkv.raft.types import Entry, EntryKind, SnapshotMeta
from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.sim.env.store import ModelEngine, ModelStore
from raftkv.sim.sweeps.harness import TUNING, Fault, Harness
from raftkv.storage.disk import OsDisk
from raftkv.storage.state import directory
from raftkv.storage.state.rocksdb import RocksEngine
from tests.node.replica.single_replica import MEMBERS, SingleReplica, noops

MIB = 1 << 20
STALL_MS = ReplicaSettings().drop_after_ms
SMALL = replace(
    TUNING,
    config=replace(TUNING.config, max_append_bytes=4_096, max_inflight_bytes=8_192),
    replica=replace(
        TUNING.replica,
        compact_bytes=8_192,
        reserve_bytes=4_000,
        compaction_reserve_bytes=4_000,
        snapshot_spare_bytes=30_000,
    ),
)


@contextmanager
def full_follower(fault: Fault | None = None) -> Iterator[Harness]:
    """Yield a cluster whose data has outgrown the disk of n3."""
    harness = Harness("n3", fault, SMALL)
    with capture_logs(harness.trace, harness.world):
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
        assert harness.trace.counts["follower_needs_space"] == 1
        delete_most(harness)
        harness.until("n3 has dropped its state", lambda: has_dropped(harness))
        harness.settle()
        harness.stop("n2")
        harness.write(2)


@pytest.mark.long
@pytest.mark.parametrize("cause", ["drop", "reopen", "quarantine"])
def test_a_state_that_stops_serving_is_reported(cause):
    """At once, because an embedded node's cache relies on that; and so is the state that replaces it."""
    with full_follower() as harness:
        replica, reports = harness["n3" if cause == "drop" else "n2"].replica, [True]
        replica.on_change = lambda: reports.append(replica.ready_to_serve)
        if cause == "drop":
            delete_most(harness)
        elif cause == "reopen":
            replica.space.store_failed = True
        else:
            harness.world.checker.divergence.quarantined = lambda node: None  # it has not really diverged
            replica._quarantine("a test")
        end_us = harness.schedule.now_us + 60_000_000
        while all(reports) or not reports[-1]:
            assert replica.ready_to_serve or not reports[-1]
            assert harness.schedule.now_us < end_us
            harness.schedule.step()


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

        def crashing(state, index):
            if harness.fault is None:
                harness.fault = Fault(node.disk.operations + operation, survival)
                harness.begin()
            drop(state, index)

        monkeypatch.setattr(directory.StateDirectory, "drop", crashing)
        delete_most(harness)
        harness.until("n3 has crashed", lambda: harness.write(1) and harness.crashes > 0)
        harness.settle()


def drops_after_reports(*reports: Health, freed_bytes=100 * MIB, quarantined=False, lost=(), full=True) -> bool:
    """Return whether a full follower at index 10 drops its state after these reports of n2, which leads, and n3."""
    with pytest.MonkeyPatch.context() as patch:
        node = SingleReplica(noops(10), settings=ReplicaSettings(reserve_bytes=MIB, compaction_reserve_bytes=MIB))
        patch.setattr(node.state, "free_bytes", lambda: 0 if full else 500 * MIB)
        patch.setattr(ModelStore, "size_bytes", lambda store: 100 * MIB)
        node.commit()
        node.persist()
        patch.setattr(node.state, "freed_by_drop", lambda: freed_bytes)
        node.replica.log_full(full)
        if quarantined:
            node.replica.raft.request_snapshot("the state store is lost")
        for peer, report in zip(("n2", "n3"), reports, strict=False):
            node.replica.receive(peer, report)
        for peer in lost:
            node.replica.peer_lost(peer)
        for _ in range(2 * STALL_MS // ReplicaSettings().tick_ms):
            node.commit()
            node.tick(1)
        return node.replica.raft.quarantined == DROPPED


def test_a_state_is_dropped_only_if_a_majority_has_a_newer_one():
    """A peer that has no state, has lost its data or is disconnected does not count."""
    ahead = Health((), 0, 20, None, "", state_bytes=MIB)
    assert drops_after_reports(ahead, ahead)
    assert not drops_after_reports(ahead)
    assert not drops_after_reports(ahead, replace(ahead, applied=10))
    assert not drops_after_reports(ahead, replace(ahead, quarantined=DROPPED))
    assert not drops_after_reports(ahead, replace(ahead, admitted=False))
    assert not drops_after_reports(ahead, ahead, lost=["n3"])


def test_a_follower_that_lags_although_it_has_space_keeps_its_state():
    """Even if the leader's state would fit only in its place."""
    ahead = Health((), 0, 20, None, "", state_bytes=600 * MIB)
    assert drops_after_reports(ahead, ahead, freed_bytes=1_000 * MIB)
    assert not drops_after_reports(ahead, ahead, freed_bytes=1_000 * MIB, full=False)


def test_only_entries_that_a_majority_has_applied_are_discarded():
    """The others may have their only second copy here."""
    ahead = Health((), 0, 20, None, "", state_bytes=MIB)
    node = SingleReplica(noops(10))
    node.replica.raft.request_snapshot(DROPPED)
    node.state.wanted_bytes = 1 << 60
    node.replica.receive("n2", ahead)
    node.replica.receive("n3", replace(ahead, applied=6))
    node.commit()
    node.tick(2 * ReplicaSettings().heartbeat_ticks)
    assert node.replica.raft.log.begin.index == 6


def test_a_restarted_node_discards_what_its_drop_recorded():
    """The stored commit index may be lower, and a leader that sends a snapshot does not raise it."""
    for recorded, begin in ((7, 7), (12, 10)):
        disk = SimDisk(random.Random(1))
        directory.StateDirectory(disk, ModelEngine(disk), snapshot_meta_of).drop(recorded)
        restarted = directory.StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
        replica = SingleReplica(noops(10)).replica
        replica.raft.request_snapshot(DROPPED)
        assert replica.raft.committed == 0
        StateDrop(replica.raft, replica._log, restarted, replica.space, ReplicaSettings(), replica.events).discard_log()
        assert replica.raft.log.begin.index == begin


def test_a_state_is_kept_unless_the_leader_has_one_that_fits():
    """A size of 0 is unknown."""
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
            patch.setattr(replica._state, "spare_bytes", 1 << 60)  # no snapshot arrives before the failures
            harness["n3"].run(replica._drop_state)
            harness.until("n3 has discarded its log", lambda: replica.raft.log.begin.index == replica.raft.log.last)
            harness.stop("n1")
            harness.stop("n2")
        harness.go("n2")
        harness.write(2)
        harness.go("n1")
        harness.settle()


def test_a_state_is_kept_if_its_files_free_too_little():
    """The store's size includes writes that are only in memory."""
    ahead = Health((), 0, 20, None, "", state_bytes=MIB)
    assert not drops_after_reports(ahead, ahead, freed_bytes=60 * MIB)


def test_a_useless_state_is_dropped_with_a_bare_majority():
    """A quarantined state is no copy of the data."""
    assert drops_after_reports(Health((), 0, 20, None, "", state_bytes=MIB), quarantined=True)


@pytest.mark.long
def test_unflushed_writes_and_shared_files_do_not_count_as_freed(tmp_path):
    """RocksDB's checkpoints share its tables as hard links."""
    with closing(directory.StateDirectory(OsDisk(tmp_path), RocksEngine(tmp_path), snapshot_meta_of)) as state:
        state.store.write({b"row": random.Random(1).randbytes(2 * MIB)})
        assert state.freed_by_drop() < MIB
        state.flush()
        assert state.freed_by_drop() > 2 * MIB
        state.link_checkpoint("copy")
        assert state.freed_by_drop() < MIB


@pytest.mark.parametrize("survival", list(Survival))
def test_after_a_crash_the_state_is_whole_or_dropped(survival):
    """A dropped one takes no space, and still says how much of the log may go."""
    outcomes = set()
    for operation in range(1, 14):
        disk = SimDisk(random.Random(operation))
        state = directory.StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
        state.store.write({b"row": bytes(10_000)})
        state.flush()
        disk.capacity_bytes = 0
        disk.crash_at(disk.operations + operation)
        with suppress(Crashed):
            state.drop(7)
        disk.crash(survival)
        disk.disarm()
        state = directory.StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
        takes_space = sum(map(len, disk.files().values())) > 10_000
        outcomes.add((state.quarantined, state.discardable_index, takes_space, state.store.get(b"row") is not None))
    assert outcomes - {(None, 0, True, True)} == {(DROPPED, 7, False, False)}


def offer_of(index):
    message = InstallSnapshot("n2", "n1", 1, 2, SnapshotMeta(index, 1, MEMBERS))
    return SnapshotOffer("offer", message, (FileInfo("ROWS", MIB, 0),))


def test_a_snapshot_that_the_log_covers_is_not_fetched():
    """The leader still learns the node's position."""
    node = SingleReplica(noops(10))
    node.replica.receive("n2", offer_of(8))
    node.replica.process_ready(0)
    assert ("n2", SnapshotDone("offer", True, "not needed")) in node.sent
    assert [message.match for _, message in node.sent if isinstance(message, AppendResponse)] == [8]
    assert not node.jobs


def test_a_needless_snapshot_that_does_not_fit_blocks_nothing():
    """An entry from the leader shows that, even while its fsync hangs."""
    node = SingleReplica(noops(10), settings=ReplicaSettings(reserve_bytes=MIB))
    node.disk.capacity_bytes = 10 * MIB
    node.replica.receive("n2", offer_of(12))
    node.jobs.popleft()()
    node.replica.space.check()
    assert node.replica.space.is_blocked
    node.replica.receive("n2", Append("n2", "n1", 1, 2, 10, 1, tuple(noops(11)[10:]), 10))
    node.replica.space.check()
    assert not node.replica.space.is_blocked


@pytest.mark.parametrize(("room_bytes", "last"), [(0, 10), (MIB, 11)])
def test_a_node_without_a_state_takes_entries_that_need_no_more_space(room_bytes, last):
    """So it still helps to commit if another file has taken the space for its snapshot."""
    node = SingleReplica(noops(10))
    node.room_bytes = room_bytes
    node.replica.raft.request_snapshot(DROPPED)
    node.replica.receive("n2", Append("n2", "n1", 1, 2, 10, 1, tuple(noops(11)[10:]), 10))
    assert node.replica.raft.last_index == last


def test_a_snapshot_from_before_the_log_is_refused_so_that_the_leader_makes_another():
    node = SingleReplica(noops(10))
    node.replica.raft.request_snapshot(DROPPED)
    node.commit()
    node.replica.raft.discard_entries(9)
    node.replica.receive("n2", offer_of(8))
    assert [(done.ok, done.differs) for _, done in node.sent if isinstance(done, SnapshotDone)] == [(False, True)]


def test_a_snapshot_at_the_start_of_the_log_is_fetched():
    node = SingleReplica(noops(10))
    node.replica.raft.request_snapshot(DROPPED)
    node.commit()
    node.replica.raft.discard_entries(9)
    node.replica.receive("n2", offer_of(9))
    node.run_jobs()
    assert {type(sent) for _, sent in node.sent} == {SnapshotChunkRequest}


def test_a_slow_install_after_a_drop_does_not_measure_the_deleted_state(monkeypatch):
    """Meanwhile the node is no longer quarantined, the snapshot has taken the free space, and the peers are ahead."""
    ahead = Health((), 0, 30, None, "", state_bytes=MIB)
    node = SingleReplica(noops(10), settings=ReplicaSettings(reserve_bytes=MIB))
    node.replica._drop_state()
    node.run_jobs()
    offer = offer_of(20)
    node.replica._store.received(offer.message, node.state.stage(offer.id, offer.message.snapshot, offer.files))
    monkeypatch.setattr(node.state, "free_bytes", lambda: 20 * MIB)
    node.replica.receive("n2", ahead)
    node.replica.receive("n3", ahead)
    for _ in range(2 * STALL_MS // ReplicaSettings().tick_ms):
        node.commit()
        node.tick(1)
    assert node.replica._store.phase is StorePhase.INSTALLING


@pytest.mark.long
def test_a_drop_removes_a_subdirectory_of_the_store(tmp_path):
    """RocksDB's repair tool leaves one."""
    with closing(directory.StateDirectory(OsDisk(tmp_path), RocksEngine(tmp_path), snapshot_meta_of)) as state:
        lost = tmp_path / "state" / state.generation / "lost"
        lost.mkdir()
        (lost / "MANIFEST-000005").touch()
        state.drop(7)
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["CURRENT"]


@pytest.mark.long
def test_a_dropped_store_is_not_reopened_just_before_its_snapshot_is_installed(monkeypatch):
    """The core ends the quarantine when it accepts the snapshot, and a check of the space may precede the Ready."""
    with full_follower() as harness:
        node, phases = harness["n3"], []
        store = node.replica._store
        step = node.replica.raft.step

        def step_and_check(message):
            step(message)
            if isinstance(message, InstallSnapshot):
                node.disk.capacity_bytes = None
                node.replica._check_space()
                phases.append(store.phase)

        monkeypatch.setattr(node.replica.raft, "step", step_and_check)
        delete_most(harness)
        harness.until("n3 installs a snapshot", lambda: bool(phases))
        assert phases == [StorePhase.CLOSED]
        harness.settle()


def test_a_rebuilt_node_discards_its_queued_request_for_a_snapshot():
    node = SingleReplica([Entry(1, 1, EntryKind.NOOP, b"")])
    raft = node.replica.raft
    raft.send(SnapshotRequest("n1", "n2", raft.term, raft.incarnation, DROPPED))
    node.persist()
    assert not any(isinstance(message, SnapshotRequest) for _, message in node.sent)
    assert raft.dropped["request for a snapshot that has arrived since"] == 1
