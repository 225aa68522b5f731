"""The corruption grid: runs a small cluster with every combination of corrupt log entries on its nodes.

This is the experiment of Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage" (FAST'18, section
5.1). A few nodes have the same short log, with each entry in its own WAL batch and nothing applied. All nodes start at
once. The expected outcome is known: the cluster recovers if and only if every committed entry has an intact copy on
some node. In no case may a committed entry be lost, or a node serve without it.

The nodes are the simulator's: production code on simulated disks.
"""

import random
from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct

from raftkv.codec.wal_record import RECORD_HEADER_BYTES
from raftkv.errors import Corrupt
from raftkv.kv.batch import FORMAT_VERSION, Batch, encode_batch
from raftkv.kv.replies import Reply
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.raft.config import Config
from raftkv.raft.membership import encode_configuration
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, Entry, EntryKind, HardState, Index, Member, NodeId
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.sim.env.network import SimNetwork
from raftkv.sim.environment import Tuning, World
from raftkv.sim.faults.corruption import wal_batches
from raftkv.sim.node import CLUSTER_NAME, SimNode
from raftkv.sim.trace import Trace, Violation
from raftkv.storage.identity import Identity, cluster_id, create_identity
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings

LATEST_MS = 12_000
"""Simulated time after which a cluster counts as not recovering. It covers the time that a repairing node waits before
it lets a leader replace its log, and that replacement."""

LEADERLESS_MS = 7_000
"""The same limit for a cluster without a leader. It covers one lost request and an election."""

STEP_MS = 100
TERM = 1

TUNING = Tuning(
    config=Config(election_ticks=10, heartbeat_ticks=3, lease_ticks=9),
    replica=ReplicaSettings(heartbeat_ticks=3, tick_ms=20),
    wal=WalSettings(segment_bytes=8192),
    fsync_us=(50, 100),
    work_us=(20, 50),
    turn_us=(0, 0),
)


class GridNode(SimNode):
    """A node that may refuse to start."""

    refusal: str | None = None

    def _fail(self, error: BaseException) -> None:
        if isinstance(error, Corrupt):
            self.refusal = str(error)
            self.die(Survival.CLEAN, "refuses")
        else:
            super()._fail(error)


class GridReport(Struct):
    """The results of the grid.

    Each bit of a case's number says whether one entry is corrupt. The lowest bit is the first entry of the first node.
    """

    cases: int = 0
    recovered: int = 0
    refused: int = 0
    """Cases without a leader and without loss. This is correct if some committed entry has no intact copy."""
    stuck: int = 0
    """Cases in which a leader has all entries, but another node has not caught up."""
    lost: int = 0
    unexpected: list[str] = []
    """The cases with a wrong outcome: lost, stuck, refused needlessly, or recovered without an intact copy."""
    slowest_ms: int = 0
    """The longest simulated time that a case took to recover."""


class Grid:
    """The intact disks of a cluster, from which each case is made.

    Args:
        lengths: The number of entries in each node's log. Entries that a majority holds count as committed.
        sealed: Whether the logs end with a seal, as they do after a moment without writes.
        header: Whether to corrupt record headers instead of payloads.
        node_class: Replaces `GridNode`, for tests that break a node on purpose.
    """

    def __init__(
        self,
        lengths: Sequence[int] = (4, 4, 4),
        *,
        sealed: bool = True,
        header: bool = False,
        node_class: type[GridNode] = GridNode,
    ) -> None:
        names = [f"n{number}" for number in range(1, len(lengths) + 1)]
        self.lengths = tuple(lengths)
        self.committed: Index = sorted(lengths, reverse=True)[len(lengths) // 2]
        self.members = tuple(Member(name, 0, f"{name}:7000") for name in names)
        self.entries = _entries(self.members, max(lengths))
        self._node_class = node_class
        self._contents: list[dict[str, bytes]] = []
        self._corruptible: list[tuple[int, Index, str, int]] = []
        for number, (member, length) in enumerate(zip(self.members, lengths, strict=True)):
            disk = self._written(member.id, number, self.entries[:length], sealed)
            self._contents.append(disk.files())
            for path, group, _ in wal_batches(disk):
                offset = group.records[0].offset + (8 if header else RECORD_HEADER_BYTES)
                self._corruptible.append((number, group.head.last.index, path, offset))

    def _written(self, name: NodeId, number: int, entries: Sequence[Entry], sealed: bool) -> SimDisk:
        disk = SimDisk(random.Random(number))
        wal = Wal.open(disk, TUNING.wal)
        create_identity(
            disk, Identity(cluster_id(CLUSTER_NAME, self.members), CLUSTER_NAME, name, number + 1, 0, self.members)
        )
        wal.write([LogWrite(1, HardState(TERM, "n1"))])
        for entry in entries:
            wal.write([LogWrite(1, None, None, (entry,), entry.index - 1)])
        if sealed:
            wal.close()
        return disk

    @property
    def bits(self) -> int:
        """The total number of entries on all nodes, which is the number of bits in a case."""
        return len(self._corruptible)

    def corrupt_entries(self, case: int) -> list[tuple[int, Index]]:
        """Return the corrupt entries of `case` as (node, index), with nodes counted from 0."""
        return [(node, index) for bit, (node, index, _, _) in enumerate(self._corruptible) if case >> bit & 1]

    def must_recover(self, case: int) -> bool:
        """Return whether every committed entry has an intact copy in `case`."""
        bad = set(self.corrupt_entries(case))
        return all(
            any(length >= index and (node, index) not in bad for node, length in enumerate(self.lengths))
            for index in range(1, self.committed + 1)
        )

    def disks(self, case: int) -> list[SimDisk]:
        """Return the nodes' disks with the corruption of `case`."""
        disks: list[SimDisk] = []
        for number, contents in enumerate(self._contents):
            disk = SimDisk(random.Random(number))
            for path, content in contents.items():
                disk.put(path, content)
            disks.append(disk)
        for bit, (number, _, path, offset) in enumerate(self._corruptible):
            if case >> bit & 1:
                disks[number].flip(path, offset, 1)
        return disks

    def run(self, cases: Iterable[int] | None = None) -> GridReport:
        """Run `cases`, or all cases by default."""
        report = GridReport(unexpected=[])
        for case in range(1 << self.bits) if cases is None else cases:
            trial = Trial(self, self.disks(case), self._node_class)
            verdict, detail = trial.run()
            report.cases += 1
            setattr(report, verdict, getattr(report, verdict) + 1)
            if verdict == "recovered":
                report.slowest_ms = max(report.slowest_ms, trial.now_ms)
            if verdict != ("recovered" if self.must_recover(case) else "refused"):
                report.unexpected.append(f"case {case}, corrupt {self.corrupt_entries(case)}: {verdict}: {detail}")
        return report


class Trial:
    """One run of a cluster on the given disks."""

    def __init__(self, grid: Grid, disks: list[SimDisk], node_class: type[GridNode] = GridNode) -> None:
        names = tuple(member.id for member in grid.members)
        self._grid = grid
        self._schedule = Schedule()
        self._trace = Trace(self._schedule, keep=50)
        network = SimNetwork(self._schedule, random.Random(1), names)
        self._world = World(
            schedule=self._schedule,
            network=network,
            trace=self._trace,
            checker=ClusterChecker(self._trace, self._schedule),
            tuning=TUNING,
            members=grid.members,
        )
        self.nodes: list[GridNode] = []
        for number, (name, disk) in enumerate(zip(names, disks, strict=True)):
            node = node_class(name, self._world, _NoClients(), random.Random(number))
            node.disk = disk
            node.lost_data = node.torn = True
            self.nodes.append(node)

    @property
    def now_ms(self) -> int:
        """Simulated time."""
        return self._schedule.now_us // 1_000

    def run(self, until: Callable[[], bool] | None = None) -> tuple[str, str]:
        """Start all nodes and run. Return the verdict ("recovered", "refused", "stuck" or "lost") and details."""
        done = until or self.has_recovered
        with capture_logs(self._trace, self._world):
            try:
                for node in self.nodes:
                    node.start()
                while not done() and self.now_ms < (LATEST_MS if self._leaders() else LEADERLESS_MS):
                    self._schedule.run_until(self._schedule.now_us + STEP_MS * 1_000)
                    lacking = self._lacking()
                    if lacking:
                        return "lost", lacking
            except Violation as violation:
                return "lost", str(violation)
        if done():
            return "recovered", ""
        return ("stuck" if self._leaders() else "refused"), self._trace.text()

    def has_recovered(self) -> bool:
        """Return whether there is one leader and all nodes have applied the same log."""
        if not all(node.serves for node in self.nodes) or len(self._leaders()) != 1:
            return False
        rafts = [node.replica.raft for node in self.nodes]
        indices = {index for raft in rafts for index in (raft.applied_index, raft.last_index, raft.persisted_index)}
        return (
            len(indices) == 1
            and rafts[0].last_index > self._grid.committed
            and all(raft.uncertain_through is None for raft in rafts)
        )

    def _leaders(self) -> list[GridNode]:
        return [node for node in self.nodes if node.serves and node.replica.raft.role is Role.LEADER]

    def _lacking(self) -> str:
        """Return an error message if a leader lacks a committed entry, else an empty string."""
        wanted = self._grid.entries[: self._grid.committed]
        for node in self._leaders():
            if tuple(node.wal.read(1, len(wanted), 1 << 20)) != wanted:
                return f"{node.name} leads without entries that were committed"
        return ""


class _NoClients:
    """The `Replies` of a cluster without clients."""

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """Do nothing."""

    def node_died(self, node: SimNode) -> None:
        """Do nothing."""


def _entries(members: tuple[Member, ...], count: int) -> tuple[Entry, ...]:
    """Return a log of `count` entries: the first configuration, followed by empty batches."""
    formed = Configuration(
        tuple(Member(member.id, number, member.peer_address) for number, member in enumerate(members, 1)),
        tuple(member.id for member in members),
    )
    batches = [encode_batch(Batch(FORMAT_VERSION, MACHINE_VERSION, index, [])) for index in range(2, count + 1)]
    return (
        Entry(1, TERM, EntryKind.CONFIGURATION, encode_configuration(formed)),
        *(Entry(index, TERM, EntryKind.BATCH, batch) for index, batch in enumerate(batches, 2)),
    )


def run_grid(
    lengths: Sequence[int] = (4, 4, 4), cases: Iterable[int] | None = None, *, sealed: bool = True, header: bool = False
) -> GridReport:
    """Run the grid for logs of these `lengths`: the numbered `cases`, or all of them."""
    return Grid(lengths, sealed=sealed, header=header).run(cases)
