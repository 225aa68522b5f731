"""The cluster's main checker. It observes every node and raises `Violation` when a safety rule is broken.

It checks what a node sends (nothing that is not yet durable), what it applies (the same entries as all others, from its
own durable log), who leads (one node per term, holding all committed entries), and the invariants of the Raft core
after every event. It also feeds the other checkers and the model. It never changes a node.
"""

from collections.abc import Callable
from operator import itemgetter
from typing import Protocol

from xxhash import xxh3_64_intdigest

from raftkv.errors import InvariantBroken
from raftkv.kv.apply.deferral import ENTRY_LOAD
from raftkv.kv.batch import decode_batch
from raftkv.kv.state_machine import Position
from raftkv.kv.types.chunked_string import CHUNKING, Chunking
from raftkv.node.replica.replica import Replica
from raftkv.raft.membership import decode_configuration
from raftkv.raft.messages import AppendResponse, Message, SnapshotRequest, Vote, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, EntryKind, Incarnation, Index, Member, NodeId, Term
from raftkv.sim.checkers.clock import ClockChecker
from raftkv.sim.checkers.divergence import DivergenceChecker
from raftkv.sim.checkers.durability import DurabilityChecker
from raftkv.sim.checkers.model import Model
from raftkv.sim.checkers.model_coordination import CoordinationModel
from raftkv.sim.checkers.versions import VersionChecker
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.env.clock import Schedule
from raftkv.sim.trace import Trace, Violation
from raftkv.storage.wal.wal import Wal


class CheckedNode(Protocol):
    """The part of a node that the checker reads."""

    @property
    def name(self) -> NodeId: ...
    @property
    def replica(self) -> Replica: ...
    @property
    def wal(self) -> Wal: ...
    @property
    def wiped(self) -> bool: ...
    @property
    def torn(self) -> bool: ...
    @property
    def wall_offset_ms(self) -> int: ...


class ClusterChecker:
    """Checks one cluster, and owns the specialized checkers."""

    def __init__(
        self,
        trace: Trace,
        schedule: Schedule,
        entry_load: int = ENTRY_LOAD,
        *,
        defers: bool = False,
        chunking: Chunking = CHUNKING,
    ) -> None:
        self.leaders: dict[Term, NodeId] = {}
        self.probes = Probes(schedule, self.leaders)
        self.divergence = DivergenceChecker(self.probes)
        self.versions = VersionChecker()
        coordination = CoordinationModel(lambda: schedule.now_us, self.probes.hits)
        self.model = Model(coordination, self.probes.command_failed, entry_load, defers=defers, chunking=chunking)
        self.clocks = ClockChecker(lambda: schedule.now_us // 1_000)
        self.median_wall_offset_ms: Callable[[], int] = lambda: 0
        """Returns the median offset of all wall clocks from simulated time."""
        self.newest_commit: tuple[Index, Term, Term] = (0, 0, 0)
        """The newest entry known to be committed: its index, its term, and the term in which the commit was seen."""
        self._durability = DurabilityChecker()
        self._trace = trace
        self.committed_configuration: tuple[Index, Configuration] = (0, Configuration())
        """The newest configuration known to be committed, with the index of its entry or of the snapshot that holds it.
        """
        self.on_configuration_committed: Callable[[Configuration], None] = lambda configuration: None
        """Called with each newly committed configuration."""
        self._configurations: list[tuple[Index, Term, Configuration]] = []
        """The configurations that have been applied."""
        self._applied_entries: dict[Index, tuple[Term, int]] = {}
        self._committed_terms: dict[Index, Term] = {}
        self._digests: dict[Index, tuple[bytes, int]] = {}
        self._votes: dict[tuple[NodeId, Incarnation, Term], NodeId] = {}
        self._last_digests: dict[NodeId, bytes] = {}
        self._commit_indexes: dict[NodeId, Index] = {}
        self._log_starts: dict[NodeId, Index] = {}
        self._last_seen: dict[NodeId, tuple[Term, Role]] = {}

    @property
    def formed(self) -> bool:
        """Whether any node has applied the first configuration."""
        return bool(self._configurations)

    @property
    def members(self) -> tuple[Member, ...]:
        """The members of the newest committed configuration; empty until the cluster has formed."""
        return self.committed_configuration[1].members

    def begin_restored(self, original: ClusterChecker, position: Position, configuration: Configuration) -> None:
        """Begin at `position`, to which a backup of the current state of the `original` cluster was restored."""
        self._configurations.append((position.index, position.term, configuration))
        self.committed_configuration = (position.index, configuration)
        self.model.begin_restored(original.model, position.index)
        self.clocks.begin_restored(position.clock_ms, position.offsets)
        self.versions.version = position.version

    def started(self, node: CheckedNode) -> None:
        """Check a node that has just opened its data directory."""
        raft = node.replica.raft
        if raft.term < node.wal.hard_state.term:
            raise Violation("restart", f"{node.name} starts in term {raft.term}, its disk says {node.wal.hard_state}")
        self._commit_indexes[node.name] = raft.log.begin.index
        self._last_seen[node.name] = (raft.term, raft.role)
        self._last_digests.pop(node.name, None)
        self._compare_digest(node)
        self._check_membership(node.name, raft)
        self._durability.started(node)

    def restored(self, node: CheckedNode) -> None:
        """Record that the directory of `node` was replaced by an old copy.

        It may forget its vote for itself in an election that it did not win: only the stopped process could count it.
        """
        for (voter, incarnation, term), candidate in list(self._votes.items()):
            if voter == candidate == node.name and self.leaders.get(term) != voter:
                del self._votes[voter, incarnation, term]
        self._durability.restored(node)

    # Sent messages

    def sends(self, node: CheckedNode, message: Message) -> None:
        """Check a message that `node` sends."""
        name, stored = node.name, node.wal.hard_state
        if message.term > stored.term:
            raise Violation("durable first", f"{name} reveals term {message.term}, durable is {stored}: {message}")
        if isinstance(message, AppendResponse):
            if message.match > node.wal.last_index and message.term == stored.term:
                raise Violation(
                    "durable first", f"{name} acknowledges {message.match}, its log ends at {node.wal.last_index}"
                )
        elif isinstance(message, Vote) or (isinstance(message, VoteResponse) and message.granted):
            candidate = name if isinstance(message, Vote) else message.to
            if stored.term == message.term and stored.vote != candidate:
                raise Violation("durable first", f"{name} votes for {candidate} in {message.term}, durable is {stored}")
            key = (name, message.incarnation, message.term)
            if self._votes.setdefault(key, candidate) != candidate:
                raise Violation(
                    "one vote", f"{name} votes for {candidate} and {self._votes[key]} in term {message.term}"
                )
        elif isinstance(message, SnapshotRequest) and node.replica.raft.quarantined is None:
            raise Violation("one snapshot", f"{name} has been rebuilt, and requests another snapshot")
        self._durability.sends(node, message)

    # Applied entries

    def applies(self, node: CheckedNode, index: Index, term: Term, kind: EntryKind, payload: bytes | None) -> None:
        """Check an entry that `node` is about to apply. `kind` is BATCH, or NOOP for every other kind."""
        identity = (term, xxh3_64_intdigest(payload or b"") ^ kind)
        known = self._applied_entries.get(index)
        if known is None:
            self._applied_entries[index] = identity
            if kind is not EntryKind.BATCH and payload is not None:
                self._configurations.append((index, term, decode_configuration(payload)))
                self.versions.check_configuration(index, self._configurations[-1][2])
            elif payload is not None:
                batch = decode_batch(payload)
                self.versions.check_batch(index, batch.machine_version)
                if batch.settings is not None:
                    self.versions.check_settings(index, batch.settings)
            self._update_model(index, term, payload if kind is EntryKind.BATCH else None)
        elif known != identity:
            raise Violation(
                "state machine safety", f"{node.name} applies {index}@{term}, and another node applied {known}"
            )
        if node.wal.term_at(index) != term:
            raise Violation("apply durable", f"{node.name} applies {index}@{term}, which its durable log does not hold")

    def _update_model(self, index: Index, term: Term, batch: bytes | None) -> None:
        self.model.apply(index, term, batch)
        if batch is not None:
            self.clocks.committed(index, term, batch)
            if decode_batch(batch).registry_bytes is not None:
                self._trace.counts["registry_trimmed"] += 1
                registry = self.model.coordination
                registry.compacted = max(registry.compacted, registry.revision - 1)  # the newest revision stays

    def _compare_digest(self, node: CheckedNode) -> None:
        machine = node.replica.machine
        if machine.applied_index and self._last_digests.get(node.name) is not machine.digest:
            self._last_digests[node.name] = machine.digest
            if self.divergence.has_diverged(machine.digest):
                self.divergence.check_origin(node.name)
                return
            offset_ms = node.wall_offset_ms
            known, other_ms = self._digests.setdefault(machine.applied_index, (machine.digest, offset_ms))
            self.probes.compares(abs(offset_ms - other_ms))
            if known != machine.digest:
                raise Violation(
                    "equal states", f"the state of {node.name} at {machine.applied_index} differs from another node's"
                )
            if machine.applied_index == self.model.index and machine.clock_ms != self.model.clock_ms:
                raise Violation(
                    "log's clock", f"it shows {machine.clock_ms} at {node.name}, and the log says {self.model.clock_ms}"
                )

    def _check_membership(self, name: NodeId, raft: Raft) -> None:
        """Check that the node uses the newest committed configuration in its log, or a later one."""
        log = raft.log
        for index, term, configuration in reversed(self._configurations):
            if log.begin.index >= index or log.holds(index, term):
                found = raft.membership.at(max(index, log.begin.index))
                if found != configuration:
                    raise Violation(
                        "membership", f"{name} follows {found}; its log holds {configuration}, committed at {index}"
                    )
                return

    def dismissed(self, name: NodeId, reason: str) -> None:
        """Check that a node that was notified of its removal is really no longer a member."""
        index, configuration = self.committed_configuration
        if any(member.id == name for member in configuration.members):
            raise Violation(
                "membership", f"{name} is notified of its removal ({reason}), but is a member since {index}"
            )

    # Node state

    def after_event(self, node: CheckedNode) -> None:
        """Check `node` after it has handled an event."""
        raft = node.replica.raft
        try:
            raft.check_invariants()
        except InvariantBroken as error:
            raise Violation("invariant", f"{node.name}: {error}") from error
        term, role = self._last_seen[node.name]
        if raft.term < term:
            raise Violation("term grows", f"{node.name} went from term {term} back to {raft.term}")
        if raft.term != term or raft.role is not role:
            self._last_seen[node.name] = (raft.term, raft.role)
            self._trace.note(
                node.name,
                "is now",
                f"{raft.role} of term {raft.term}, log to {raft.last_index}, committed {raft.committed}",
            )
            if raft.role is Role.LEADER:
                self._check_new_leader(node.name, raft)
                self.probes.leads(raft, abs(node.wall_offset_ms - self.median_wall_offset_ms()))
        if self._log_starts.get(node.name) != raft.log.begin.index:
            self._log_starts[node.name] = raft.log.begin.index
            self._check_membership(node.name, raft)
        if self._commit_indexes[node.name] != raft.committed:
            self._check_commit(node.name, raft)
        self._compare_digest(node)
        self._durability.after_event(node)

    def _check_new_leader(self, name: NodeId, raft: Raft) -> None:
        if self.leaders.setdefault(raft.term, name) != name:
            raise Violation("election safety", f"{name} and {self.leaders[raft.term]} both lead term {raft.term}")
        index, term, seen = self.newest_commit
        if seen < raft.term and index > raft.log.begin.index and not raft.log.holds(index, term):
            raise Violation(
                "leader completeness", f"{name} leads term {raft.term} without the committed entry {index}@{term}"
            )
        self._check_membership(name, raft)
        self._trace.count(name, "elected", raft.term, raft.last_index)

    def _check_commit(self, name: NodeId, raft: Raft) -> None:
        before = self._commit_indexes[name]
        committed = raft.committed
        if committed < before:
            raise Violation("commit grows", f"{name} went from {before} back to {committed}")
        self._commit_indexes[name] = committed
        self._trace.note(name, "commits", "up to", committed)
        log = raft.log
        for index in range(max(before, log.begin.index) + 1, committed + 1):
            term = log.term_at(index)
            if term is None or self._committed_terms.setdefault(index, term) != term:
                raise Violation(
                    "log matching",
                    f"{name} commits {index}@{term}, another committed {self._committed_terms.get(index)} there",
                )
        last = log.term_at(committed)
        if committed > self.newest_commit[0] and last is not None:
            self.newest_commit = (committed, last, raft.term)
            index, configuration = max(
                ((at, held) for at, held in raft.membership._history if at <= committed), key=itemgetter(0)
            )
            if index > self.committed_configuration[0] and configuration != self.committed_configuration[1]:
                self.committed_configuration = (index, configuration)
                self.on_configuration_committed(configuration)
