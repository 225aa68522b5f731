"""A test replica, n1 of three, with an in-memory log and a real state directory on a simulated disk.

Background work waits until the test runs it.
"""

import random
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from raftkv.codec.peer_messages import Health
from raftkv.errors import DiskFull
from raftkv.kv.state_machine import KvMachine, SessionBatchReplies
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.replica.replica import Replica
from raftkv.raft.config import Config
from raftkv.raft.messages import Heartbeat, PreVoteResponse, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role, RoleChange
from raftkv.raft.types import (
    Configuration,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Index,
    Member,
    NodeId,
    SnapshotMeta,
    Stored,
)
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelEngine, ModelStore
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.write_plan import LogWrite

MEMBERS = Configuration(
    members=tuple(Member(f"n{number}", number, f"host:{number}") for number in (1, 2, 3)), voters=("n1", "n2", "n3")
)


class Engine(ModelEngine):
    """A store engine that fails to open while `full` is set."""

    full = False

    def open(self, path: str) -> ModelStore:
        if self.full:
            raise DiskFull("no space left to open the state")
        return super().open(path)


class SingleReplica:
    """A replica, with this object as its log, runtime and listener.

    Args:
        entries: the log, which is durable but not known to be committed.
        config: the core's configuration.
        settings: the replica's settings.
        facts: other values for fields of `Stored`.
    """

    size_bytes = room_bytes = 0
    segments = 1

    def __init__(
        self,
        entries: Sequence[Entry],
        *,
        config: Config | None = None,
        settings: ReplicaSettings | None = None,
        **facts: Any,
    ) -> None:
        self.entries = list(entries)
        self.wakes = 0
        self.applied_indexes: list[Index] = []
        self.installed = 0
        self.written: list[int] = []
        self.sent: list[tuple[NodeId, object]] = []
        self.jobs: deque[Callable[[], None]] = deque()
        self.disk = SimDisk(random.Random(1))
        self.engine = Engine(self.disk)
        self.state = StateDirectory(self.disk, self.engine, snapshot_meta_of)
        last = entries[-1].id
        stored = Stored(
            "n1",
            1,
            HardState(1),
            SnapshotMeta(0, 0, MEMBERS),
            (EntryId(1, 1),),
            tuple(entries),
            last,
            committed=0,
            applied=0,
        )
        self.replica = Replica(
            raft=Raft(config or Config(), replace(stored, **facts), random.Random(1)),
            log=self,
            state=self.state,
            machine=KvMachine(self.state.store),
            make_machine=KvMachine,
            runtime=self,
            settings=settings or ReplicaSettings(),
            health=lambda digests: Health(digests, 0, 0, None, ""),
            heard=lambda node, health: None,
        )
        self.replica.attach(self)

    def commit(self) -> None:
        """Deliver a heartbeat from the leader, n2, that commits the whole log."""
        self.replica.receive("n2", Heartbeat("n2", "n1", 1, 2, len(self.entries), 1))

    def persist(self) -> None:
        """Report all submitted writes as durable, and process the result."""
        for number in self.written:
            self.replica.persisted(number)
        self.written.clear()
        self.replica.process_ready(0)

    def lead(self) -> None:
        """Win an election."""
        raft = self.replica.raft
        while raft.role is not Role.PRE_CANDIDATE:
            self.tick(1)
            self.persist()
        self.replica.receive("n2", PreVoteResponse("n2", "n1", raft.term, 2, raft.term + 1, True, raft.pre_vote_round))
        self.replica.process_ready(0)
        self.persist()
        self.replica.receive("n2", VoteResponse("n2", "n1", raft.term, 2, True))
        self.replica.process_ready(0)
        self.persist()

    def tick(self, times: int) -> None:
        """Deliver `times` ticks, processing the Readies after each."""
        for _ in range(times):
            self.replica.tick(1)
            self.replica.process_ready(0)

    def run_jobs(self) -> None:
        """Run the queued background work."""
        for _ in range(len(self.jobs)):
            self.jobs.popleft()()

    # The replica's log, runtime and listener.

    def submit(self, write: LogWrite) -> None:
        self.written.append(write.number)

    def compact(self, meta: SnapshotMeta) -> None:
        """Do nothing."""

    def freed_by_compaction(self, index):
        return 0

    def clear_uncertain_tail(self) -> None:
        """Do nothing."""

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        return self.entries[first - 1 : last]

    def send(self, node: NodeId, value: object) -> bool:
        self.sent.append((node, value))
        return True

    def background(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        def run() -> None:
            try:
                result = work()
            except Exception as error:  # as a real runtime does
                done(error)
            else:
                done(result)

        self.jobs.append(run)

    background_read = background

    def after(self, delay_ms: int, act: Callable[[], None]) -> None:
        """Ignore the timer."""

    def wake(self) -> None:
        self.wakes += 1

    def role_changed(self, change: RoleChange, now_ms: int) -> None:
        """Do nothing."""

    awaits_log = False

    def applied(
        self, index: Index, groups: list[SessionBatchReplies], now_ms: int, pushed: Sequence[bytes] | None = ()
    ) -> None:
        self.applied_indexes.append(index)

    def read_index_confirmed(self, context: int, index: Index) -> None:
        """Do nothing."""

    def appended(self, now_ms: int) -> None:
        """Do nothing."""

    def snapshot_installed(self, now_ms: int) -> None:
        self.installed += 1

    def state_replaced(self) -> None:
        """Do nothing."""


def noops(count: int) -> list[Entry]:
    """Return a log of `count` no-op entries."""
    return [Entry(index, 1, EntryKind.NOOP, b"") for index in range(1, count + 1)]
