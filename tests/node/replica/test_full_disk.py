"""What a replica does when its state has no space."""

import random

import pytest

from raftkv.codec.peer_messages import Health, SnapshotOffer
from raftkv.errors import DiskFull
from raftkv.kv.rows.store import Ranges, Store, Writes
from raftkv.node.replica.disk_space import CHECKS_BEFORE_TRANSFER
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.store_lifecycle import INSTALL_ATTEMPTS
from raftkv.raft.messages import AppendResponse, SnapshotRequest, TimeoutNow
from raftkv.raft.ready import Role
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from tests.node.replica.single_node import Node
from tests.node.replica.single_replica import SingleReplica, noops

HEARTBEAT = ReplicaSettings().heartbeat_ticks
PATIENCE = (1 + CHECKS_BEFORE_TRANSFER) * HEARTBEAT


def _refuse(store: ModelStore, writes: Writes, clear: Ranges = ()) -> None:
    raise DiskFull("no space left to write the state")


def test_nothing_is_read_from_a_store_that_could_not_be_opened_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """A store that met a full disk is closed and opened again. As long as there is no space for that, the node does not serve."""
    single = SingleReplica(noops(10))
    single.commit()
    with monkeypatch.context() as patch:
        patch.setattr(ModelStore, "write", _refuse)
        single.replica.process_ready(0)
    assert single.replica.out_of_space
    assert single.replica.ready_to_serve  # from what was applied before
    single.engine.full = True
    for _ in range(3):
        single.tick(HEARTBEAT)
        single.run_jobs()
        assert not single.replica.ready_to_serve
    single.engine.full = False
    single.tick(HEARTBEAT)
    single.run_jobs()
    single.replica.process_ready(0)
    assert single.replica.ready_to_serve
    assert single.replica.out_of_space is None
    assert single.applied_indexes == list(range(1, 11))


def test_a_write_that_was_refused_and_kept_is_not_applied_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """RocksDB may find no space after it has taken a write, and have it when it is opened again. Who waits for that entry is told to look
    it up, as after a snapshot."""
    single = SingleReplica(noops(10))
    single.commit()
    take = ModelStore.write

    def keep_and_refuse(store: ModelStore, writes: Writes, clear: Ranges = ()) -> None:
        take(store, writes, clear)
        store.flush()
        _refuse(store, writes)

    with monkeypatch.context() as patch:
        patch.setattr(ModelStore, "write", keep_and_refuse)
        single.replica.process_ready(0)
    assert single.replica.applied_index == 0
    single.tick(HEARTBEAT)
    single.run_jobs()
    single.replica.process_ready(0)
    assert single.installed == 1
    assert single.applied_indexes == list(range(2, 11))


def test_a_snapshot_that_has_arrived_waits_for_space(monkeypatch: pytest.MonkeyPatch) -> None:
    """A disk that fills up before the new state can be opened does not end the node: it is tried again until there is some."""
    node = Node(SimDisk(random.Random(1)))
    node.is_quarantined()
    attempts: list[str] = []
    install = StateDirectory.install

    def full_at_first(state: StateDirectory, staging: Staging) -> Store:
        attempts.append(staging.path)
        if len(attempts) < 3:
            raise DiskFull("no space left to open the state")
        return install(state, staging)

    monkeypatch.setattr(StateDirectory, "install", full_at_first)
    node.is_rebuilt()
    assert len(attempts) == 3
    assert node.replica.raft.quarantined is None
    assert node.replica.ready_to_serve


def test_a_snapshot_does_not_wait_for_space_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who waits for it hears nobody, so a node whose disk stays full stops after a bounded number of attempts."""
    node = Node(SimDisk(random.Random(1)))
    node.is_quarantined()
    attempts: list[Staging] = []

    def full(state: StateDirectory, staging: Staging) -> Store:
        attempts.append(staging)
        raise DiskFull("no space left to open the state")

    monkeypatch.setattr(StateDirectory, "install", full)
    with pytest.raises(DiskFull):
        node.is_rebuilt()
    assert len(attempts) == INSTALL_ATTEMPTS


def test_a_leader_sends_no_snapshot_of_a_closed_store(monkeypatch: pytest.MonkeyPatch) -> None:
    """A node whose store could not be opened again is elected: who needs a snapshot gets none, and the node goes on."""
    single = SingleReplica(noops(10))
    single.commit()
    with monkeypatch.context() as patch:
        patch.setattr(ModelStore, "write", _refuse)
        single.replica.process_ready(0)
    single.engine.full = True
    single.tick(HEARTBEAT)
    single.run_jobs()
    single.lead()
    assert single.replica.role is Role.LEADER
    single.replica.receive("n2", SnapshotRequest("n2", "n1", single.replica.term, 2, "lost"))
    single.tick(HEARTBEAT)
    single.run_jobs()
    assert not any(isinstance(value, SnapshotOffer) for _, value in single.sent)
    single.engine.full = False
    single.tick(HEARTBEAT)
    single.run_jobs()
    single.replica.receive("n2", SnapshotRequest("n2", "n1", single.replica.term, 2, "lost"))
    single.replica.process_ready(0)
    single.run_jobs()
    assert any(isinstance(value, SnapshotOffer) for _, value in single.sent)


def _leader_without_space(*writable_peers: str) -> SingleReplica:
    """n1 leads and its log is full; both peers have caught up, and those `writable_peers` have room."""
    single = SingleReplica(noops(10))
    single.lead()
    for peer, incarnation in (("n2", 2), ("n3", 3)):
        single.replica.receive(
            peer, AppendResponse(peer, "n1", single.replica.term, incarnation, single.replica.raft.last_index)
        )
        single.replica.receive(
            peer, Health((), 0, 0, None, "", refusing_writes="" if peer in writable_peers else "the disk is full")
        )
    single.replica.log_full(True)
    return single


def _successors(single: SingleReplica) -> list[str]:
    return [node for node, value in single.sent if isinstance(value, TimeoutNow)]


def test_a_full_leader_transfers_to_a_node_with_space() -> None:
    """The cluster takes writes as long as one that could lead has space: reads go on either way, writes must not wait for an operator."""
    single = _leader_without_space("n3")
    single.tick(PATIENCE)
    assert _successors(single) == ["n3"]


@pytest.mark.usefixtures("own_logging")
def test_a_full_leader_logs_its_transfer(caplog: pytest.LogCaptureFixture) -> None:
    """Once, not at every look at the disk; and nothing while there is nobody to give way to."""

    def told() -> list[str]:
        return [line for line in caplog.messages if "leader_gives_way" in line]

    caplog.set_level("INFO", "raftkv")
    single = _leader_without_space()
    single.tick(PATIENCE)
    assert told() == []
    single.replica.receive("n3", Health((), 0, 0, None, ""))
    single.tick(3 * HEARTBEAT)
    [line] = told()
    assert "to=n3" in line
    assert "the disk of the leader is full" in line


def test_a_leader_without_space_stays_when_nobody_has_some() -> None:
    """Handing over among full disks would help nobody, and interrupts the reads."""
    single = _leader_without_space()
    single.tick(10 * HEARTBEAT)
    assert _successors(single) == []
    assert single.replica.role is Role.LEADER


def test_reported_free_space_counts_until_the_peer_disconnects() -> None:
    """Nobody hands over to a node that cannot be reached, however much space it had."""
    single = _leader_without_space("n3")
    single.replica.peer_lost("n3")
    single.tick(PATIENCE)
    assert _successors(single) == []


def test_an_operator_s_transfer_goes_to_who_can_take_writes() -> None:
    """A peer that has as much of the log and no space, or no state, is chosen only when there is no other."""
    single = _leader_without_space("n2")
    single.replica.log_full(False)
    assert single.replica.transfer_leadership(None) == "n2"  # n3 has the greater name, by which equals are told apart


def test_an_operator_s_transfer_goes_rather_to_a_full_disk_than_to_nobody() -> None:
    """A leader that stops hands over to a node that is there, has its state, and serves reads: not to one that cannot be heard."""
    single = _leader_without_space()
    single.replica.peer_lost("n3")  # whose name is the greater one
    assert single.replica.transfer_leadership(None) == "n2"


def test_a_full_leader_waits_for_its_peers_reports() -> None:
    """Disks that are one disk are full at the same moment: a leader that went by what it had heard would hand over in a ring."""
    single = _leader_without_space("n2", "n3")
    single.tick(PATIENCE - HEARTBEAT)
    for peer in ("n2", "n3"):
        single.replica.receive(peer, Health((), 0, 0, None, "", refusing_writes="the disk is full"))
    single.tick(10 * HEARTBEAT)
    assert _successors(single) == []


def test_space_that_comes_and_goes_moves_no_leadership() -> None:
    """Writes are refused while there is none, and a handover would take as long as waiting for it."""
    single = _leader_without_space("n2", "n3")
    for _ in range(2):
        single.replica.log_full(True)
        single.tick(PATIENCE - HEARTBEAT)
        single.replica.log_full(False)
        single.tick(HEARTBEAT)
    assert _successors(single) == []
    assert single.replica.role is Role.LEADER
