"""A replica: executes the Readies of the Raft core.

Each Ready is executed in this order:

1. *Persist*: install its snapshot, if any. Then queue the hard state and the entries for the log, which makes them
   durable in order and calls `persisted`.
2. *Send*: send `messages` at once, and `messages_after_persist` when the log has reported. A message addressed to this
   node goes back into the core.
3. *Apply*: apply each committed entry with one atomic write, then report it to the core. A follower that has just
   received entries defers this until its WAL write has started (`apply_deferred`), because the leader waits for that
   write.
4. *Answer*: pass each entry's replies to the listener, which is the router. The entry is already applied by then, so
   nothing that the listener does can apply it twice.

Invariants:

- No message that depends on a write is sent before the write is durable.
- Each entry is applied once, in order, and only after it is durable in this node's log.
- A process publishes an entry's messages at most once, even if an older snapshot makes it apply the entry again.
- A disk or memory error stops the node and never becomes a reply. The exception is a full disk: applying pauses until
  there is space, and then the store is reopened at its last flush and the log is replayed (`store_lifecycle`).
  The only voter also `survives` the deletion of its files, and then serves only reads.

Sockets, threads, clocks and files are reached only through a `Runtime`, a `DurableLog` and a `StateDirectory`, so the
simulator runs this same class. Most methods only update the core, and leave the resulting work to `process_ready`.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence

from raftkv.codec.peer_messages import (
    EntriesResponse,
    Health,
    Quarantine,
    SnapshotChunk,
    SnapshotChunkRequest,
    SnapshotDone,
    SnapshotOffer,
)
from raftkv.errors import Busy, DiskFull, InvalidRequest, StorageError, Unavailable
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.batch import decode_batch
from raftkv.kv.command import Command
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.rows.digest import Pair
from raftkv.kv.rows.store import Store
from raftkv.kv.state.keyspace import STEPS_PER_SLICE
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.fork import must_fork
from raftkv.node.replica.applier import Applier, forget_applied
from raftkv.node.replica.background_reads import BackgroundReads
from raftkv.node.replica.compaction import Compaction
from raftkv.node.replica.consistency_check import ConsistencyChecker
from raftkv.node.replica.disk_space import DISK_FULL, DiskSpace
from raftkv.node.replica.interfaces import DurableLog, Listener, ReplicaSettings, Runtime
from raftkv.node.replica.log_retention import LogRetention
from raftkv.node.replica.match_index import MatchIndexes
from raftkv.node.replica.quarantine import QuarantineMarker
from raftkv.node.replica.snapshot_transfer import SnapshotSender
from raftkv.node.replica.state_drop import DROPPED, StateDrop
from raftkv.node.replica.statistics import ReplicaStatistics
from raftkv.node.replica.store_lifecycle import OPEN, StoreLifecycle, StorePhase
from raftkv.node.replica.versions import Versions
from raftkv.raft import Raft
from raftkv.raft.changes import Change
from raftkv.raft.messages import Append, InstallSnapshot, Message, MessageBase, SnapshotRequest
from raftkv.raft.pause import expect_pause
from raftkv.raft.quorum import majority
from raftkv.raft.ready import Fetch, Ready, Role, RoleChange
from raftkv.raft.types import Entry, EntryId, Index, NodeId, Term, TermConfirmation
from raftkv.storage.descriptors import SHORTAGE, StoreLacksDescriptors
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.write_plan import LogWrite
from raftkv.support.events import event_logger

MAX_READIES_PER_CALL = 16
"""Limits the time for which `process_ready` blocks the event loop."""

APPLY_BYTES = 256 << 10
"""The budget for applying entries in one call of `process_ready`, in payload bytes."""
APPLY_OVERHEAD_BYTES = 4 << 10
"""The fixed cost of an entry, in units of `APPLY_BYTES`."""
APPLY_STEP_BYTES = APPLY_BYTES // STEPS_PER_SLICE
"""The cost of one step (see `kv.limits.cost_limits`). An entry is charged for its steps or its payload, whichever costs more.
"""
IDLE_CHECK_MS = 500
"""Interval between disk and health checks on an idle node. Checking at every heartbeat costs 10% of idle CPU."""
DIGESTS_REPORTED = 16


class Replica:
    """Connects one Raft core to its log and its state machine.

    Args:
        raft: the core, created from the contents of `log`.
        log: the durable log.
        state: the state directory, whose live store `machine` uses.
        machine: the key-value state machine.
        make_machine: creates a state machine for a store that was installed or reopened.
        runtime: messages, timers and background work.
        settings: intervals and limits.
        health: builds this node's health report from its state digests.
        heard: called with each health report from a member.
        should_send_health: filters the periodic reports, so that an unchanged one is rarely sent.
    """

    # CPython accesses the attributes and methods of an object more slowly once its `__dict__` has 30 entries.
    __slots__ = (
        "__dict__", "__weakref__", "_alarm", "_applier", "_apply_budget", "_checked_position", "_checked_ticks",
        "_compaction", "_consistency", "_health", "_heard", "_log", "_notified_index", "_published_index",
        "_quarantine_marker", "_retention", "_runtime", "_sender", "_settings", "_should_send_health", "_space",
        "_state", "_state_drop", "_store", "_tail_was_uncertain", "_ticks", "_to_apply", "_unpersisted",
        "apply_deferred", "background_reads", "events", "machine", "match_indexes", "node", "on_applied", "on_change",
        "on_fork", "raft", "statistics", "versions",
    )  # fmt: skip

    def __init__(
        self,
        *,
        raft: Raft,
        log: DurableLog,
        state: StateDirectory,
        machine: KvMachine,
        make_machine: Callable[[Store], KvMachine],
        runtime: Runtime,
        settings: ReplicaSettings,
        health: Callable[[tuple[Pair, ...]], Health],
        heard: Callable[[NodeId, Health], None],
        should_send_health: Callable[[NodeId, Health], bool] = lambda node, health: True,
    ) -> None:
        self.raft = raft
        self.machine = machine
        self.on_change: Callable[[], None] | None = None
        """Called when the state or the leader has changed, before the listener is; and when it stops serving."""
        self._was_serving = True
        self.on_applied: Callable[[Entry], None] | None = None
        """Called with each entry that `machine` has just applied."""
        self.on_fork: Callable[[], None] = lambda: None
        """Called, perhaps repeatedly, when the node must halt and call `recovery.fork.record_intent`."""
        self.check_change: Callable[[Change, bool], None] = lambda change, is_ephemeral: None
        """Raises if the members' settings forbid a change; see `membership.initial_members`."""
        self.stays_single = ""
        """Why this node must remain the only member of the only group, if it must."""
        self.obstacle_to_change: Callable[[], str] = lambda: ""
        """Returns why membership changes have to wait; otherwise empty."""
        self.kept_voters: Callable[[], int] = lambda: 0
        """Returns how many voters the cluster keeps, or 0; see `membership.votes`."""
        self.waits_for_vote = False
        """Whether this node has caught up as a learner of a cluster that has all its voters."""
        self.survives: Callable[[StorageError], bool] = lambda error: False
        """Returns whether the node goes on after a disk error. It has then set `DiskSpace.files_lost`."""
        self.node: NodeId = raft.node
        self._log = log
        self._state = state
        state.spare_bytes = settings.snapshot_spare_bytes
        self._runtime = runtime
        self._settings = settings
        self._health = health
        self._heard = heard
        self._should_send_health = should_send_health
        self._unpersisted: deque[Ready] = deque()
        self._to_apply: deque[Entry] = deque()
        self._apply_budget = 0  # what remains of APPLY_BYTES
        self._notified_index = raft.applied_index  # the last entry reported to the listener, as applied or as skipped
        self._published_index = raft.committed  # the entries up to here were published, perhaps before a restart
        self.apply_deferred = False
        """Whether committed entries wait for `resume_apply`, so that the WAL write that the leader awaits starts first.
        """
        self._tail_was_uncertain = raft.uncertain_through is not None
        self._alarm: tuple[Index, tuple[NodeId, ...]] | None = None
        self._ticks = 0
        self._checked_ticks = 0
        self._checked_position: object = None  # at the last health check; None if the node was not idle then
        self.events = event_logger().bind(node=self.node)
        self._consistency = ConsistencyChecker(self.node)
        self.statistics = ReplicaStatistics()
        self._applier = Applier(runtime, self.events, self.statistics)
        self.background_reads = BackgroundReads(
            runtime, lambda machine: self.ready_to_serve and self.is_live(machine), self.read_failed
        )
        self._quarantine_marker = QuarantineMarker(state, runtime, self.events)
        self.match_indexes = MatchIndexes(raft)
        self.versions = Versions(raft, lambda: self.machine, settings, self.events)
        self._sender = SnapshotSender(
            state, runtime.background, runtime.send, self._snapshot_sent, settings.snapshot_bytes_per_second
        )
        self._space = DiskSpace(raft, log, state, runtime, settings, self.events)
        self._state_drop = StateDrop(raft, log, state, self._space, settings, self.events)
        self._retention = LogRetention(raft, self._sender, self._space)
        self._compaction = Compaction(self, log, state, runtime, settings, self._retention, self._space)
        self._store = StoreLifecycle(self, log, state, make_machine, runtime, self._space, self._quarantine_marker)

    def attach(self, listener: Listener) -> None:
        """Set the listener. Call this once, before the first `process_ready`."""
        self._listener = listener

    # The interface for the router.

    @property
    def role(self) -> Role:
        """The node's current role."""
        return self.raft.role

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term, if known."""
        return self.raft.leader

    @property
    def term(self) -> Term:
        """The current term."""
        return self.raft.term

    @property
    def majority(self) -> int:
        """The number of voters that form a majority."""
        return majority(len(self.raft.configuration.voters))

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt, when it must not serve reads."""
        return self._store.phase is OPEN and self.raft.quarantined is None and self.raft.snapshot is None

    @property
    def is_authoritative(self) -> bool:
        """Whether this node leads and has a state. An entry that it lacks is then compacted or was never committed."""
        return self.raft.role is Role.LEADER and self.raft.quarantined is None

    @property
    def applied_index(self) -> Index:
        """The index of the last entry in the state machine."""
        return self.machine.applied_index

    @property
    def log_is_applied(self) -> bool:
        """Whether the state has applied every entry in this node's log."""
        return self.machine.applied_index == self.raft.log.last

    @property
    def computing(self) -> bool:
        """Whether a worker thread is applying an entry."""
        return self._applier.computing

    @property
    def appending(self) -> bool:
        """Whether the log has entries that are not durable yet."""
        return self.raft.log.persisted < self.raft.log.last

    @property
    def peer_match_indexes(self) -> Sequence[Index]:
        """The match index of each other node for which it is known."""
        return list(self.match_indexes.all().values())

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """Return the other voters and standbys that are not known to have entry `index` on disk."""
        return self.match_indexes.lacking(index)

    @property
    def idle(self) -> bool:
        """Whether no work waits for the next tick, so that the driver may deliver several ticks at once."""
        return self.raft.leader is not None and not self._to_apply and not self._sender.transfers

    @property
    def has_work(self) -> bool:
        """Whether `process_ready` has a Ready to execute. False while a snapshot is being installed."""
        return self._store.held_ready is None and self.raft.has_ready()

    @property
    def out_of_space(self) -> str | None:
        """The reason why this node refuses to enlarge the state, or None."""
        return self._space.out_of_space

    @property
    def files_lost(self) -> str:
        """See `DiskSpace.files_lost`."""
        return self._space.files_lost

    @property
    def growth_limit(self) -> GrowthLimit | None:
        """The limit on writes that may enlarge the state; None if all fit. The router enforces it."""
        return self._space.growth_limit

    @property
    def space(self) -> DiskSpace:
        """The node's space accounting."""
        return self._space

    def propose(self, payload: bytes) -> EntryId:
        """Append a batch to the replicated log. The caller must make sure that `process_ready` runs afterwards.

        Args:
            payload: an encoded `Batch`.

        Returns:
            The entry's index and term. The batch is committed if an entry with both is applied.

        Raises:
            NotLeader, Busy: see `Raft.propose`. Nothing was appended.
            Unavailable: not even the reserve has room, or the state is being rebuilt. Nothing was appended.
        """
        if not self._space.is_writable(len(payload)) and not self._may_expire_keys(payload):
            raise Unavailable(self._space.files_lost or DISK_FULL)
        if not self.ready_to_serve:
            raise Unavailable("the leader is rebuilding its state")
        entry = self.raft.propose(payload)
        self._space.proposed(len(payload))
        return entry

    def _may_expire_keys(self, payload: bytes) -> bool:
        """Return whether a node without files accepts this batch. Reads of expired keys wait for an empty one."""
        if not self._space.files_lost or self._space.store_failed:
            return False
        batch = decode_batch(payload)
        return not batch.session_batches and batch.step is None and batch.settings is None

    def propose_change(self, change: Change, *, is_ephemeral: bool = False) -> EntryId:
        """Start a membership change. `is_ephemeral` says that a new member has no disk. See `Raft.propose_change`."""
        if self.stays_single and any(member.id != self.node for member in (*change.joining, *change.standbys)):
            raise InvalidRequest(self.stays_single)
        if obstacle := self._space.files_lost or self.obstacle_to_change():
            raise Busy(obstacle)
        if self.raft.role is Role.LEADER:
            self.check_change(change, is_ephemeral)
        name = self.raft.propose_change(change)
        self.events.info("membership_change", index=name.index, **change.described())
        self._runtime.wake()
        return name

    def members_changed(self) -> None:
        """Drop the reports of nodes that were removed, or replaced by another node of the same name."""
        for node in self.match_indexes.drop_former_members():
            self._consistency.forget(node)
            self._space.forget(node)
            self._state_drop.forget(node)

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Request a read index, which arrives at `Listener.read_index_confirmed`.

        The caller must make sure that `process_ready` runs afterwards.
        """
        self.raft.read_index(context, lease=lease)

    def confirm_term(self) -> TermConfirmation | None:
        """See `Raft.confirm_term`."""
        return self.raft.confirm_term()

    def read_index_for(self, node: NodeId, confirmation: TermConfirmation) -> Index | None:
        """See `Raft.read_index_for`."""
        return self.raft.read_index_for(node, confirmation)

    def notify_commit(self, node: NodeId, index: Index) -> None:
        """Notify `node` as soon as entry `index` is committed, because a client there waits for it."""
        self.raft.notify_commit(node, index)

    def transfer_leadership(self, to: NodeId | None) -> NodeId:
        """Start a leadership transfer.

        Args:
            to: a voter, or None to choose one. The choice prefers a connected peer that has a state, then one with free
                disk space, then the longest log.

        Returns:
            The chosen voter. The transfer may still fail; see `Raft.transfer_leadership`.

        Raises:
            NotLeader, InvalidRequest: the transfer was not started.
        """
        if to is None:
            progress = self.raft.progress().items()
            fitness, voting = self._space.fitness, self.raft.view.voting
            voters = [(fitness(peer), view.match, peer) for peer, view in progress if peer in voting and view.counts]
            if not voters:
                raise InvalidRequest("there is no other voter to transfer leadership to")
            to = max(voters)[2]
        self.raft.transfer_leadership(to)
        self.events.info("leadership_transfer", to=to)
        self._runtime.wake()
        return to

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute a long read on a consistent view, off the event loop.

        The reply is an error if the state has been quarantined or replaced by the time the read ends.
        """
        self.background_reads.run(self.machine, command, done)

    def read_failed(self, error: StorageError) -> Reply:
        """Return the reply to a client's read that raised `error`, or raise that if it stops the node."""
        if isinstance(error, StoreLacksDescriptors):
            return Failure("OVERLOADED", SHORTAGE)
        if not self.survives(error):
            raise error
        return Failure("ERR", "this read needs a file that was deleted; save the other keys before the node stops")

    def is_live(self, machine: KvMachine) -> bool:
        """Return whether `machine` is the current state machine and is not being replaced. If not, its store may be
        closed."""
        return self.machine is machine and self._store.phase is OPEN

    # Events.

    def tick(self, count: int) -> None:
        """Advance time by `count` ticks."""
        self._ticks += count
        if self.machine.shards is not None:  # a restart or a snapshot may have left the state at CUT
            self._fork_if_due()
        if self._applier.computing and self._applier.is_long():  # the leader applies the same entry
            expect_pause(self.raft, announce=False)
        for _ in range(count):
            self.raft.tick()
        self.versions.tick(count * self._settings.tick_ms)
        self._sender.tick(count * self._settings.tick_ms)
        self._store.receiver.tick(count * self._settings.tick_ms)
        if self._ticks % self._settings.heartbeat_ticks < count:
            if self._health_check_due():
                self._check_space()
                self._report_serving()
                self.exchange_health()
            self._compaction.if_due(self._ticks)
            self._quarantine_marker.tick(self._ticks)
        while self.machine.faults:
            self.events.error("command_failed", index=self.applied_index, reason=repr(self.machine.faults.popleft()))
        if self._to_apply or self.raft.has_ready():
            self._runtime.wake()

    def _health_check_due(self) -> bool:
        """Return whether to check the disk and report health at this heartbeat. An idle node does so less often."""
        quiet = self.idle and self.ready_to_serve and self.out_of_space is None
        position = (self.raft.log.last, self.applied_index, self.raft.term, self.raft.leader) if quiet else None
        if (
            quiet
            and position == self._checked_position
            and (self._ticks - self._checked_ticks) * self._settings.tick_ms < IDLE_CHECK_MS
        ):
            return False
        self._checked_position, self._checked_ticks = position, self._ticks
        return True

    def receive(self, sender: NodeId, value: object) -> None:
        """Handle a Raft message, a health report, a quarantine order or a snapshot transfer message from a peer."""
        match value:
            case MessageBase() if type(value) is not InstallSnapshot:
                if self.raft.quarantined == DROPPED and type(value) is Append and not self._state_drop.takes(value):
                    self.raft.dropped["append while a snapshot needs the space"] += 1
                else:
                    self.raft.step(value)  # type: ignore[arg-type]  # every subclass is in the union
            case Health() if self.raft.view.member(sender) is None:
                self.raft.dropped["health of no member"] += 1
            case Health():
                self.versions.heard(sender, value)
                self._consistency.heard(sender, value.digests, value.quarantined is not None)
                self._space.heard(sender, value)
                self._state_drop.heard(sender, value)
                if value.refusing_writes:  # this node may share that disk, so check it soon
                    self._checked_position = None
                self.match_indexes.heard(sender, value.applied, value.last)
                self._heard(sender, value)
            case Quarantine() if sender == self.raft.leader and value.index >= self._store.installed_index:
                self._quarantine(f"the state here differs from the majority's at index {value.index}: {value.reason}")
            case SnapshotOffer():
                self._store.offered(sender, value)
            case Quarantine():
                self.raft.dropped["quarantine from a non-leader, or of a replaced state"] += 1
            case SnapshotChunk():
                self._store.receiver.chunk(sender, value)
            case SnapshotChunkRequest():
                self._sender.chunk_requested(sender, value)
            case SnapshotDone():
                self._sender.done(sender, value)
                self._store.receiver.stopped(sender, value)
            case EntriesResponse():
                self.raft.dropped["answer to a repair that has ended"] += 1
            case InstallSnapshot():
                self.raft.dropped["snapshot without files"] += 1
        if self.raft.has_ready():
            self._runtime.wake()

    def peer_connected(self, peer: NodeId) -> None:
        """Handle a new connection to `peer`. Messages sent before it may have been lost.

        The health report goes first, before any vote, because a new leader needs the clocks of a majority to stamp its
        first entry.
        """
        self.raft.dormant -= {peer}
        self._sender.peer_lost(peer)
        self._runtime.send(peer, self._own_health())

    def peer_lost(self, peer: NodeId) -> None:
        """Handle the loss of the connection to `peer`."""
        self._sender.peer_lost(peer)
        self._consistency.forget(peer)
        self._space.forget(peer)
        self._state_drop.forget(peer)
        self.versions.forget(peer)
        self.raft.peer_lost(peer)
        self._runtime.wake()

    def persisted(self, number: int) -> None:
        """Handle the log's report that every Ready up to `number` is durable."""
        self._acknowledge(number)
        if self.raft.has_ready() or self._listener.awaits_log:
            self._runtime.wake()

    def _acknowledge(self, number: int) -> None:
        """Report the Readies up to `number` to the core as durable, and send the messages that waited for them."""
        while self._unpersisted and (self._unpersisted[0].number <= number or not self._unpersisted[0].must_persist):
            ready = self._unpersisted.popleft()
            self.raft.persisted(ready.number)
            if ready.messages_after_persist:
                self._send(ready.messages_after_persist)
        if self._tail_was_uncertain and self.raft.uncertain_through is None:
            self._tail_was_uncertain = False
            self._log.clear_uncertain_tail()
            self.events.info("suspicion_cleared", last=self.raft.last_index)

    def log_full(self, full: bool) -> None:
        """Record whether the log is out of space. While it is, the state may not grow."""
        self._space.log_full(full)

    def process_ready(self, now_ms: int) -> bool:
        """Execute a bounded number of Readies, and wake the runtime if more work remains.

        Returns:
            Whether the listener may have been notified of something, and so may have requests to answer.

        Raises:
            StorageError: the disk failed, and the node must stop.
            InvariantBroken: there is a bug, and the node must stop.
        """
        raft = self.raft
        self._apply_budget = APPLY_BYTES
        notified = bool(self._to_apply)
        if self._store.held_ready is not None:
            if self._store.phase is not StorePhase.INSTALLED:
                return False
            self._resume(now_ms)
            notified = True
        if self._to_apply and not self.apply_deferred:
            self._apply(now_ms)
        for _ in range(MAX_READIES_PER_CALL):
            if self._store.held_ready is not None or not raft.has_ready():
                break
            ready = raft.ready()
            notified = notified or bool(ready.committed or ready.reads) or ready.role is not None
            if ready.snapshot is not None:
                self._drop_unapplied()
                self._store.install(ready)
                self._report_serving()
            else:
                self._execute(ready, now_ms)
                if len(ready.committed) > 1:
                    self._runtime.wake()  # yield after a page of entries, so that heartbeats are not delayed
                    break
        else:
            self._runtime.wake()
        if self._store.staged is not None:
            self._store.discard_declined()
        if raft.log.persisted == raft.log.last:
            self._listener.appended(now_ms)
        return notified

    # Executing a Ready.

    def _execute(self, ready: Ready, now_ms: int) -> None:
        must_persist = ready.must_persist
        # Any other Ready is complete once its messages are sent, and nothing waits for it.
        if must_persist or ready.messages_after_persist or self._tail_was_uncertain:
            self._unpersisted.append(ready)
        if must_persist:
            self._log.submit(LogWrite(ready.number, ready.hard_state, ready.snapshot, ready.entries, ready.commit))
        if ready.messages:
            self._send(ready.messages)
        if not must_persist and self._unpersisted and self._unpersisted[0] is ready:
            self._acknowledge(ready.number)
        for fetch in ready.fetch:
            self._fetch(fetch)
        if ready.role is not None:
            self._role_changed(ready.role, now_ms)
        statistics = self.statistics
        if statistics.leading:  # time the commits here, because a call for each Ready would slow every write
            now_s, uncommitted, histogram = statistics.clock(), statistics.uncommitted, statistics.commit
            for entry in ready.entries:
                uncommitted.append((entry.index, now_s))
            while ready.committed and uncommitted and uncommitted[0][0] <= ready.committed[-1].index:
                seconds = now_s - uncommitted.popleft()[1]
                histogram.counts[bisect_left(histogram.bounds, seconds)] += 1
                histogram.seconds += seconds
        if ready.committed:
            self._to_apply.extend(ready.committed)
            if ready.entries and self.raft.role is not Role.LEADER:
                self.apply_deferred = True
            else:
                self._apply(now_ms)
        for read in ready.reads:
            index = read.index
            if self._space.files_lost and self._space.store_failed and len(self.raft.view.nodes) == 1:
                index = min(index, self.applied_index)  # no replica will ever apply the later entries
            self._listener.read_index_confirmed(read.context, index)

    def _send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            if message.to == self.node:
                self.raft.step(message)
            elif isinstance(message, InstallSnapshot):
                if self.ready_to_serve and not self._space.files_lost:
                    self._sender.start(message)
                else:  # there is no state to send now; the core will retry
                    self.raft.snapshot_finished(message.to, False)
            elif type(message) is SnapshotRequest and self.raft.quarantined is None:
                self.raft.dropped["request for a snapshot that has arrived since"] += 1
            else:
                self._runtime.send(message.to, message)

    def _fetch(self, fetch: Fetch) -> None:
        def done(result: Sequence[Entry] | BaseException) -> None:
            if isinstance(result, BaseException):
                raise result
            self.raft.fetched(fetch.peer, tuple(result))
            self._runtime.wake()

        self._runtime.background(lambda: self._log.read(fetch.first, fetch.last, fetch.max_bytes), done)

    def _report_change(self) -> None:
        if self.on_change is not None:
            self.on_change()

    def _report_serving(self) -> None:
        """Report a state that does not serve, or serves again. Cached reads never ask `ready_to_serve`."""
        if not (self.ready_to_serve and self._was_serving):
            self._was_serving = self.ready_to_serve
            self._report_change()

    def _role_changed(self, change: RoleChange, now_ms: int) -> None:
        self.events.info("role_changed", role=str(change.role), term=change.term, leader=change.leader)
        self.statistics.role_changed(change, now_ms)
        if change.role is Role.LEADER and self.raft.quarantined is not None:
            self.events.warning("leading_without_state", reason=self.raft.quarantined)
        if change.role is not Role.LEADER:
            self._sender.stop_all()
            self._alarm = None
        self._report_change()
        self._listener.role_changed(change, now_ms)

    def precompute(self) -> None:
        """If the only unapplied entry waits for its commit, use that time to compute it."""
        log = self.raft.log
        if (
            log.committed == self.machine.applied_index == log.last - 1
            and self.ready_to_serve
            and not self._space.store_failed
            and (entries := log.entries(log.last, log.last, 0))
        ):
            self._applier.precompute(self.machine, entries[0])

    def resume_apply(self, now_ms: int) -> None:
        """Apply the entries that were deferred until the WAL write had started."""
        self.apply_deferred = False
        self._apply(now_ms)

    def _apply(self, now_ms: int) -> None:
        """Apply committed entries until the budget is used up, so that a node that is catching up still answers its
        peers.

        If the store is busy or full, the remaining entries stay queued in order. Nothing is applied once the core has
        accepted a snapshot, because the snapshot covers the queued entries.
        """
        if not self._to_apply or self._applier.computing or self._space.store_failed or self.raft.snapshot is not None:
            return
        if self.machine.applied_index > self._notified_index:
            # The store kept a write that it had reported as failed for lack of space.
            self._notified_index = self.machine.applied_index
            forget_applied(self._to_apply, self._notified_index)
            self._report_change()
            self._listener.snapshot_installed(now_ms)
        try:
            while self._to_apply and self._apply_budget > 0:
                if self.machine.shards is not None and must_fork(self.machine, self.raft):
                    break
                applied = self._applier.apply(self.machine, self._to_apply[0])
                if applied is None:
                    break
                entry = self._to_apply.popleft()
                self._apply_budget -= max(len(entry.payload), applied.steps * APPLY_STEP_BYTES) + APPLY_OVERHEAD_BYTES
                self._notified_index = max(self._notified_index, entry.index)
                if self.on_applied is not None:
                    self.on_applied(entry)
                if self.on_change is not None:
                    self.on_change()
                self._listener.applied(entry.index, applied.session_batches, now_ms, applied.pushed)
                if (applied.published or applied.messages) and entry.index > self._published_index:
                    self._published_index = entry.index
                    if applied.published:
                        self._listener.published(applied.published)
                    if applied.messages:
                        self._listener.scripts_published(applied.messages)
            if self._to_apply:
                self._runtime.wake()
        except Busy:
            self.events.debug("store_busy", waiting=len(self._to_apply))  # the next tick retries
        except StorageError as error:
            self._store_failed(error)
        self.raft.applied(self.machine.applied_index)
        if self.machine.shards is not None:
            self._fork_if_due()

    def _store_failed(self, error: StorageError) -> None:
        """Pause applying, or raise `error` if it stops the node."""
        if self.survives(error):
            self._space.store_failed = True
        elif isinstance(error, DiskFull):
            self._space.store_failed = True
            self._space.lacks_descriptors = isinstance(error, StoreLacksDescriptors)
            if self._space.lacks_descriptors:
                self.events.warning("descriptors_exhausted", reason=str(error))
            else:
                self.events.error("store_disk_full", reason=str(error), applied=self.machine.applied_index)
                self._space.reclaim_space(str(error))
            self.raft.step_down()  # reads wait for applied entries, and another node may have space
        else:
            raise error

    def _fork_if_due(self) -> None:
        if must_fork(self.machine, self.raft) and self.ready_to_serve and not self._space.store_failed:
            self.on_fork()

    def _drop_unapplied(self) -> None:
        """Discard the entries that wait to be applied."""
        self._to_apply.clear()
        self.apply_deferred = False
        self._applier.forget()

    # Recovery from a full disk.

    def _check_space(self) -> None:
        if self._space.files_lost:  # the store must stay open, and has nowhere to compact to
            return
        try:
            self._space.check()
        except StorageError as error:
            if self.survives(error):
                return
            raise
        has_snapshot = self._store.staged is not None
        should_drop = self._state_drop.is_due(self._ticks * self._settings.tick_ms, has_snapshot=has_snapshot)
        if self._store.is_idle and not self._applier.computing:
            if self.raft.quarantined == DROPPED:
                if not has_snapshot:
                    self._state_drop.discard_log()
            elif should_drop:
                self._drop_state()
            elif self._space.should_reopen and self.raft.snapshot is None:  # else the log lacks what is to be replayed
                self._reopen()
        if self._space.should_transfer and (to := self.raft.transfer_to_any(self._space.writable_peers)) is not None:
            self.events.warning("leader_gives_way", to=to, reason=self._space.out_of_space)

    def _drop_state(self) -> None:
        self._drop_unapplied()
        self._sender.distrust()
        self._store.drop(self._state_drop.discardable)

    def _reopen(self) -> None:
        self._applier.forget()
        self._store.reopen()

    # Snapshots.

    def _snapshot_sent(self, peer: NodeId, ok: bool) -> None:
        self.statistics.snapshot_sent(ok)
        self.raft.snapshot_finished(peer, ok)
        self._retention.transfer_ended(peer, ok, self._log.size_bytes)
        self._runtime.wake()

    def _resume(self, now_ms: int) -> None:
        """Execute the Ready whose snapshot has been installed."""
        ready, snapshot = self._store.finish_install()
        self.events.info("snapshot_installed", index=snapshot.index, term=snapshot.term)
        self.statistics.snapshots_installed += 1
        self._report_change()
        if snapshot.index > self._notified_index:
            self._notified_index = snapshot.index
            # Report the jump before any later entry, or the listener would take the skipped writes as lost.
            self._listener.snapshot_installed(now_ms)
        else:
            self._listener.state_replaced()
        self._execute(ready, now_ms)

    def compact(self) -> None:
        """Flush the state and compact the log now, whatever its size."""
        self._compaction.now()

    def discard_log(self, index: Index) -> None:
        """Compact the whole log up to `index`, as soon as that is applied and no connected peer needs it."""
        self._compaction.unwanted = index

    # Health reports and the consistency check.

    def _own_health(self) -> Health:
        # Report no digests of a state that is about to be replaced: they would get the new state quarantined.
        serves = self.ready_to_serve and self._store.staged is None
        return self.versions.add_report(
            self._health(tuple(self.machine.digest_ring.report(DIGESTS_REPORTED)) if serves else ())
        )

    def exchange_health(self) -> None:
        """Send this node's health report to the other members. A leader also compares their digests."""
        health = self._own_health()
        for peer in self.raft.view.nodes:
            if peer != self.node and peer not in self.raft.dormant and self._should_send_health(peer, health):
                self._runtime.send(peer, health)
        if self.raft.role is Role.LEADER and self.ready_to_serve:
            self._check_consistency()

    def _check_consistency(self) -> None:
        """Compare the members' digests, and quarantine the replicas that differ from the majority."""
        verdict = self._consistency.compare(self.machine.digest_ring.pairs(), self.raft.configuration.voters)
        if verdict is None:
            self._alarm = None
            return
        if self._alarm != (verdict.index, verdict.wrong):
            self._alarm = (verdict.index, verdict.wrong)
            self.events.error(
                "replicas_differ",
                index=verdict.index,
                wrong=verdict.wrong or "no majority agrees, so no replica is rebuilt",
            )
        for node in verdict.wrong:
            if node == self.node:
                self._quarantine(f"the state here differs from the majority's at index {verdict.index}")
                return
            self._runtime.send(node, Quarantine(verdict.index, f"{self.node} leads term {self.term}"))
            self._consistency.forget(node)

    def _quarantine(self, reason: str) -> None:
        """Stop serving a diverged state and request a snapshot. Once the marker is durable, this survives a restart."""
        if self.raft.quarantined is None and self.raft.snapshot is None and self._store.held_ready is None:
            self.events.error("fenced", reason=reason)
            self._drop_unapplied()
            self.raft.request_snapshot(reason)
            self._sender.distrust()
            self._quarantine_marker.mark(reason)
            self._report_serving()
            self._runtime.wake()
