"""A test node, n1 of three, with a real WAL, state and replica on a simulated disk. The test plays the other nodes."""

import random
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, cast

from raftkv.codec.peer_messages import Health, Quarantine, SnapshotChunkRequest, SnapshotDone
from raftkv.errors import StorageError
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.startup import snapshot_meta_of, stored_state
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.replica import Replica
from raftkv.node.replica.snapshot_transfer import SnapshotSender
from raftkv.raft.config import Config
from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import (
    Heartbeat,
    InstallSnapshot,
    PreVote,
    PreVoteResponse,
    SnapshotRequest,
    Vote,
    VoteResponse,
)
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, Entry, EntryKind, HardState, Index, Member, SnapshotMeta
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.identity import Identity, create_identity, identity_exists
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.wal import Wal, WalSettings
from raftkv.storage.wal.write_plan import LogWrite

MEMBERS = tuple(Member(name, 7, f"{name}:1") for name in ("n1", "n2", "n3"))
FORMED = Configuration(MEMBERS, ("n1", "n2", "n3"))
IDENTITY = Identity(b"c" * 16, "test", "n1", 7, 0, MEMBERS)
ENTRIES = (
    Entry(1, 1, EntryKind.CONFIGURATION, encode_configuration(FORMED)),
    *(
        Entry(index, 1, EntryKind.BATCH, encode_batch(Batch(FORMAT_VERSION, 1, 1_000 + index, [])))
        for index in (2, 3, 4)
    ),
)


class _Nobody:
    """A listener that ignores everything."""

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *arguments: None


class Node:
    """n1, a follower of n2 in term 1. WAL writes complete at once, and background work waits for `settle`."""

    def __init__(
        self, disk: SimDisk, replica_type: type[Replica] = Replica, settings: ReplicaSettings | None = None
    ) -> None:
        self.disk = disk
        self.settings = settings or ReplicaSettings()
        self.sent: list[object] = []
        self.work: deque[Callable[[], None]] = deque()
        self._persisted: deque[int] = deque()
        self.wal = Wal.open(disk, WalSettings(segment_bytes=64 << 10))
        if not identity_exists(disk):
            create_identity(disk, IDENTITY)
            self.wal.write([LogWrite(0, HardState(1), None, ENTRIES, len(ENTRIES))])
            self.wal.close()
            self.wal = Wal.open(disk, WalSettings(segment_bytes=64 << 10))
        self.state = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
        machine = KvMachine(self.state.store)
        self.replica = replica_type(
            raft=Raft(Config(), stored_state(IDENTITY, self.wal, machine, self.state.quarantined), random.Random(1)),
            log=cast(Any, self),
            state=self.state,
            machine=machine,
            make_machine=KvMachine,
            runtime=cast(Any, self),
            settings=self.settings,
            health=lambda digests: Health(digests, 0, 0, self.replica.raft.quarantined, ""),
            heard=lambda node, health: None,
        )
        self.replica.attach(cast(Any, _Nobody()))
        self.hears_the_leader()

    # The replica's log and runtime.

    size_bytes = room_bytes = 0
    segments = 1

    def submit(self, write: LogWrite) -> None:
        self.wal.write([write])
        self._persisted.append(write.number)

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        return self.wal.read(first, last, max_bytes)

    def send(self, node: str, value: object) -> bool:
        self.sent.append(value)
        return True

    def background(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        def run() -> None:
            try:
                result = work()
            except StorageError as error:
                result = error
            done(result)

        self.work.append(run)

    background_read = background

    def after(self, delay_ms: int, act: Callable[[], None]) -> None:
        """Queue the timer with the background work."""
        self.work.append(act)

    def wake(self) -> None:
        """Do nothing: `settle` runs the replica."""

    # Test actions.

    def settle(self, *, background: bool = True) -> None:
        """Run all pending work, including background work if `background` is set."""
        for _ in range(100):
            while self._persisted:
                self.replica.persisted(self._persisted.popleft())
            if background and self.work:
                self.work.popleft()()
            self.replica.process_ready(0)

    def heartbeat(self, *, background: bool = True) -> None:
        """Advance time by one heartbeat interval."""
        for _ in range(self.settings.heartbeat_ticks):
            self.replica.tick(1)
        self.settle(background=background)

    def hears_the_leader(self) -> None:
        self.replica.receive("n2", Heartbeat("n2", "n1", 1, 7, len(ENTRIES), 1))
        self.settle()

    def is_quarantined(self, *, background: bool = True) -> None:
        """Deliver a quarantine order from the leader."""
        self.replica.receive("n2", Quarantine(2, "n2 leads term 1"))
        self.settle(background=background)

    def leads(self) -> None:
        """Win an election."""
        raft = self.replica.raft
        for _ in range(4 * raft.config.election_ticks):
            self.replica.tick(1)
            self.settle()
            for ask in self.sent:
                if isinstance(ask, PreVote) and ask.to == "n2":
                    self.replica.receive(
                        "n2", PreVoteResponse("n2", "n1", ask.term, 7, ask.campaign_term, True, ask.round)
                    )
                elif isinstance(ask, Vote) and ask.to == "n2":
                    self.replica.receive("n2", VoteResponse("n2", "n1", ask.term, 7, True))
            self.sent.clear()
            if raft.role is Role.LEADER:
                return
        raise AssertionError("nobody was elected")

    def finds_itself_wrong(self, *, background: bool = True) -> None:
        """Deliver digests from both peers that differ from this node's."""
        for node in ("n2", "n3"):
            self.replica.receive(node, Health(((4, b"another digest"),), 0, 4, None, ""))
        self.heartbeat(background=background)
        assert self.replica.raft.quarantined is not None

    def is_asked_for_a_snapshot(self) -> None:
        """Deliver a snapshot request from n3."""
        self.replica.receive("n3", SnapshotRequest("n3", "n1", self.replica.raft.term, 7, "lost"))

    @property
    def checkpoints(self) -> list[str]:
        """Return the names of the checkpoints on disk."""
        return [name for name in self.disk.list("state") if name.startswith("snap-")]

    def loses_power(self, replica_type: type[Replica] = Replica) -> Node:
        """Flush the state, stop, and start again."""
        self.state.store.flush()
        self.disk.crash(Survival.LOST)
        return Node(self.disk, replica_type)

    def is_rebuilt(self) -> None:
        """Receive a snapshot of the leader's state."""
        disk = SimDisk(random.Random(2))
        leader = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of, token=lambda: "right")
        machine = KvMachine(leader.store)
        machine.apply_empty(1, 1, ENTRIES[0].payload)
        for entry in ENTRIES[1:3]:
            machine.apply(entry.index, entry.term, entry.payload)

        def to_follower(node: str, value: object) -> bool:
            self.replica.receive("n2", value)
            return True

        sender = SnapshotSender(leader, lambda work, done: done(work()), to_follower, lambda peer, ok: None, 1 << 30)
        sender.start(InstallSnapshot("n2", "n1", 1, 7, SnapshotMeta()))
        for _ in range(10):
            self.settle()
            frames, self.sent = self.sent, []
            for frame in frames:
                if isinstance(frame, SnapshotChunkRequest):
                    sender.chunk_requested("n1", frame)
                elif isinstance(frame, SnapshotDone):
                    sender.done("n1", frame)
