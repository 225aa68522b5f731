"""A lagging node catches up under write load with a single snapshot, followed by the log."""

import pytest

from raftkv.codec.peer_messages import SnapshotDone, SnapshotOffer
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.raft.config import Config
from raftkv.raft.messages import Append, AppendRejected, AppendResponse, HeartbeatResponse
from raftkv.raft.types import Index
from raftkv.sim.env.store import ModelStore
from tests.node.replica.single_replica import SingleReplica, noops

SETTINGS = ReplicaSettings(compact_entries=8)


class Growing(SingleReplica):
    """n1 leads, and n2 has all that clients write; n3 has just one entry. The log takes a byte for each entry that was ever in it."""

    def __init__(self) -> None:
        super().__init__(noops(10), settings=SETTINGS)
        self.commit()
        self.lead()
        self.write(1)
        self.work()
        assert self.begin > 1

    @property
    def begin(self) -> Index:
        """The entry behind which the log has been cut."""
        return self.replica.raft.log.begin.index

    def write(self, count: int) -> None:
        """Clients write, and n2 acknowledges that."""
        raft = self.replica.raft
        for _ in range(count):
            self.replica.propose(encode_batch(Batch(FORMAT_VERSION, 1, 1_000, [])))
        self.size_bytes += count
        self.replica.process_ready(0)
        self.persist()
        self.replica.receive("n2", AppendResponse("n2", "n1", raft.term, 2, raft.last_index))
        while raft.applied_index < raft.last_index:
            self.replica.process_ready(0)

    def work(self) -> None:
        """A heartbeat's time passes: the log is cut if it is too long."""
        self.tick(SETTINGS.heartbeat_ticks)
        self.run_jobs()

    def send_snapshot(self) -> SnapshotOffer:
        """n3 lacks what the log does not hold any more, and is offered the state."""
        raft = self.replica.raft
        rejected = raft.progress()["n3"].next - 1
        self.replica.receive("n3", AppendRejected("n3", "n1", raft.term, 3, rejected, 1, 1, 1))
        self.replica.process_ready(0)
        self.run_jobs()
        [offer] = [value for node, value in self.sent if isinstance(value, SnapshotOffer)]
        return offer

    def acknowledges(self, index: Index) -> None:
        """n3 has everything up to `index`."""
        self.sent.clear()
        self.replica.receive("n3", AppendResponse("n3", "n1", self.replica.term, 3, index))
        self.replica.process_ready(0)
        self.run_jobs()


def test_log_is_retained_until_the_snapshot_receiver_catches_up() -> None:
    """While n3 gets a snapshot, and puts it in the place of its state, the log grows far beyond its bound. It is not cut before n3 has come
    to its end: n3 needs no other snapshot, during which as much would be written again."""
    leader = Growing()
    offer = leader.send_snapshot()
    sent = offer.message.snapshot.index
    leader.write(20)
    leader.work()
    leader.replica.receive("n3", SnapshotDone(offer.id, True, ""))
    leader.work()
    leader.acknowledges(sent)
    assert [value.prev_index for node, value in leader.sent if node == "n3" and isinstance(value, Append)] == [sent]
    leader.work()
    assert leader.begin <= sent
    leader.acknowledges(leader.replica.raft.last_index)
    leader.work()
    assert leader.begin > sent


def test_the_log_does_not_grow_without_end_for_a_node_that_is_gone() -> None:
    """n3 dies with the snapshot. The log waits for it until it is twice as long as it was then."""
    leader = Growing()
    offer = leader.send_snapshot()
    sent = offer.message.snapshot.index
    leader.write(20)
    leader.replica.receive("n3", SnapshotDone(offer.id, True, ""))
    length = leader.size_bytes
    while leader.begin <= sent:
        leader.write(2)
        leader.work()
    assert 2 * length < leader.size_bytes <= 2 * length + 2


def test_a_leader_without_space_waits_for_nobody() -> None:
    """n3 has got the snapshot, lives, and has no space for more. The leader's disk is full, too: it takes no writes, so the log would never
    become twice as long."""
    leader = Growing()
    offer = leader.send_snapshot()
    leader.write(20)
    leader.replica.receive("n3", SnapshotDone(offer.id, True, ""))
    leader.replica.log_full(True)
    for _ in range(3 * Config().election_ticks // SETTINGS.heartbeat_ticks):
        for number, node in ((2, "n2"), (3, "n3")):
            leader.replica.receive(node, HeartbeatResponse(node, "n1", leader.replica.term, number, 1))
        leader.work()
    assert leader.begin > offer.message.snapshot.index


def test_the_state_is_not_written_to_disk_for_a_cut_that_has_to_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log is too long at every heartbeat while a snapshot is sent, and must stay: that is no reason to flush the state each time."""
    leader = Growing()
    leader.send_snapshot()
    leader.write(20)
    flushes: list[ModelStore] = []
    monkeypatch.setattr(ModelStore, "flush", lambda store: flushes.append(store))
    leader.work()
    leader.work()
    assert flushes == []
