"""One replica: executes what the Raft core asks for, in one written-down order.

The order, for every Ready:

1. *Persist*: an installed snapshot takes the place of the state; then hard state and entries are given to the log, which makes them
   durable in the order of the Readies and reports back (`persisted`).
2. *Send*: `messages` leave at once; `messages_after_persist` leave when the log has reported. What is addressed to the node itself
   goes back into the core.
3. *Apply*: committed entries go to the state machine, one atomic write each; then the core is told.
   A follower that is sent entries does this when its log has begun with them (`apply_deferred`): the leader waits for those.
4. *Answer*: the listener (the router) is told what each entry answered. It is told only after the state machine has the entry, and
   nothing it does can make an entry apply twice.

What always holds: nothing that speaks of a write leaves before the write is durable; an entry is applied once, in order, and only from
the node's own durable log; an error of the machine underneath (disk, memory) stops the node and never becomes a reply. The one exception
is a full disk: nothing is applied until there is space again, then the store is opened as it was at its last flush and the log replayed.

What is not here: sockets, threads, clocks and files. They come as a `Runtime`, a `DurableLog` (both in `raftkv.replica.interfaces`) and a `StateDirectory`,
so that the simulator runs this same class. What a method causes is left for `process_ready`, which ends a turn or comes after `wake`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence

import structlog

from raftkv.codec.peer_messages import (
    EntriesResponse,
    Health,
    Quarantine,
    SnapshotChunk,
    SnapshotChunkRequest,
    SnapshotDone,
    SnapshotOffer,
)
from raftkv.errors import Busy, DiskFull, InvalidRequest, InvariantBroken, Unavailable
from raftkv.kv.command import Command
from raftkv.kv.digest import Pair
from raftkv.kv.keyspace import STEPS_PER_SLICE
from raftkv.kv.replies import Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.store import Store
from raftkv.membership.upgrade import Versions
from raftkv.raft import Raft
from raftkv.raft.changes import Change
from raftkv.raft.messages import InstallSnapshot, Message, MessageBase
from raftkv.raft.quorum import majority
from raftkv.raft.ready import Fetch, Ready, Role, RoleChange
from raftkv.raft.types import Entry, EntryId, Index, NodeId, SnapshotMeta, Term
from raftkv.replica.applier import Applier, apply_entry, forget_applied
from raftkv.replica.background_reads import BackgroundReads
from raftkv.replica.compaction import Compaction
from raftkv.replica.consistency_check import ConsistencyChecker
from raftkv.replica.disk_space import DiskSpace
from raftkv.replica.interfaces import DurableLog, Listener, ReplicaSettings, Runtime
from raftkv.replica.log_retention import LogRetention
from raftkv.replica.match_index import MatchIndexes
from raftkv.replica.quarantine import QuarantineMarker
from raftkv.replica.snapshot_transfer import SnapshotReceiver, SnapshotSender, raise_error
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from raftkv.storage.wal.write_plan import LogWrite

MAX_READIES_PER_CALL = 16
"""How many Readies one `process_ready` handles before it lets the event loop breathe."""

APPLY_BYTES = 256 << 10
"""Payload bytes of entries applied in one turn of the event loop, by which `process_ready` is bounded."""
APPLY_OVERHEAD_BYTES = 4 << 10
"""What an entry costs beyond its payload, in the bytes that cost as much."""
APPLY_STEP_BYTES = APPLY_BYTES // STEPS_PER_SLICE
"""What a step of its commands (`kv.cost_limits`) costs, if that comes to more than its payload."""
LULL_MS = 500
"""To look at its disk and its health at each heartbeat is a tenth of what an idle node costs."""
DIGESTS_TOLD = 16
REPLAY_BYTES = 1 << 20
INSTALL_AGAIN_MS = 1_000
INSTALL_ATTEMPTS = 30
"""So often a snapshot is tried that finds no space where it is to be opened. Meanwhile the node answers nobody, and what it would say piles
up, so it cannot wait for ever: then it stops."""


class Replica:
    """Drives one `Raft`, one log and one state machine. See the module for the order and the promises.

    Args:
        raft: the core, made from what `log` holds.
        log: the durable log.
        state: the state directory, whose live store `machine` uses.
        machine: the key-value machine.
        make_machine: makes another one, on the store of an installed snapshot.
        shell: the surroundings.
        settings: periods and bounds.
        health: what to tell the others again and again, given this node's digests.
        heard: told what another node said of itself.
    """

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
        self.node: NodeId = raft.node
        self._log = log
        self._state = state
        self._make_machine = make_machine
        self._runtime = runtime
        self._settings = settings
        self._health = health
        self._heard = heard
        self._should_send_health = should_send_health
        self._unpersisted: deque[Ready] = deque()
        self._to_apply: deque[Entry] = deque()
        self._apply_room = 0  # what is left of APPLY_BYTES in this turn
        self._told_index = (
            raft.applied_index
        )  # what the listener has heard of: applied, or skipped by a jump of the state
        self._installing: Ready | None = None
        self._installed = False
        self.apply_deferred = False
        """Whether committed entries wait for `resume_apply`, because this turn has others for the log, for which a leader waits."""
        self._staged: Staging | None = None
        self._reopening = False
        self._closed = False  # the store of `machine`, to be opened again, which may fail as long as there is no space
        self._install_waits: Callable[[], None] | None = None
        self._state_from: Index = (
            0  # where the snapshot stood that brought the state: nothing is told of it before that
        )
        self._was_suspect = raft.suspect is not None
        self._alarm: tuple[Index, tuple[NodeId, ...]] | None = None
        self._ticks = 0
        self._looked_ticks = 0
        self._seen: object = None  # how the node stood at its last look, if all was well
        self.events: structlog.typing.FilteringBoundLogger = structlog.get_logger("raftkv").bind(node=self.node)
        self._divergence = ConsistencyChecker(self.node)
        self._applier = Applier(runtime, self.events)
        self.background_reads = BackgroundReads(runtime, lambda machine: self.ready_to_serve and self.is_live(machine))
        self._fence_mark = QuarantineMarker(state, runtime, self.events)
        self.match_indexes = MatchIndexes(raft)
        self.versions = Versions(raft, lambda: self.machine, settings, self.events)
        self._sender = SnapshotSender(
            state, runtime.background, runtime.send, self._snapshot_sent, settings.snapshot_bytes_per_second
        )
        self._space = DiskSpace(state, runtime, settings.reserve_bytes, self.events)
        self._catching_up = LogRetention(raft, self._sender, self._space)
        self._compaction = Compaction(self, log, state, runtime, settings, self._catching_up, self._space)
        self._receiver = SnapshotReceiver(
            state, runtime.background, runtime.send, self._snapshot_received, self._space.reclaim_space
        )

    def attach(self, listener: Listener) -> None:
        """Name the listener. Called once, before the first `process_ready`."""
        self._tell = listener

    # What the router asks.

    @property
    def role(self) -> Role:
        """The node's role now."""
        return self.raft.role

    @property
    def leader(self) -> NodeId | None:
        """The leader of the term, as far as known."""
        return self.raft.leader

    @property
    def term(self) -> Term:
        """The node's term."""
        return self.raft.term

    @property
    def majority(self) -> int:
        """How many nodes make a majority of the voters."""
        return majority(len(self.raft.configuration.voters))

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt: no read may be served from it."""
        rebuilding = self.raft.fenced is not None or self.raft.snapshot is not None or self._installing is not None
        return not rebuilding and not self._closed

    @property
    def is_authoritative(self) -> bool:
        """Whether what this node cannot give of the log was never committed, or is in its state: it leads, and has a state."""
        return self.raft.role is Role.LEADER and self.raft.fenced is None

    @property
    def applied_index(self) -> Index:
        """The newest entry that the state machine holds."""
        return self.machine.applied_index

    @property
    def appending(self) -> bool:
        """Whether an entry is on its way to this node's disk."""
        return self.raft.log.persisted < self.raft.log.last

    @property
    def peer_match_indexes(self) -> Sequence[Index]:
        """For each other node of which it is known: the newest entry that it has on disk, together with all before it."""
        return list(self.match_indexes.all().values())

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """The other voters and standbys that are not known to have the entry `index` on disk."""
        return self.match_indexes.lacking(index)

    @property
    def idle(self) -> bool:
        """Whether nothing waits for the next tick in particular, so that several may pass at once."""
        return self.raft.leader is not None and not self._to_apply and not self._sender.transfers

    @property
    def has_work(self) -> bool:
        """Whether the core has something that `process_ready` can handle now: not while a snapshot takes the place of the state."""
        return self._installing is None and self.raft.has_ready()

    @property
    def out_of_space(self) -> str | None:
        """Why writes are refused here for want of disk space, if they are."""
        return self._space.out_of_space

    def propose(self, payload: bytes) -> EntryId:
        """Append a batch to the replicated log, in a turn that has a `process_ready` yet to come.

        Args:
            payload: an encoded `Batch`.

        Returns:
            The name of the entry; it is committed when an entry of this name is applied.

        Raises:
            NotLeader, Busy: see the core; the entry does not exist.
            Unavailable: the disk is full or the state is being rebuilt; the entry does not exist.
        """
        if (full := self._space.out_of_space) is not None:
            raise Unavailable(full)
        if not self.ready_to_serve:
            raise Unavailable("the leader is rebuilding its state")
        return self.raft.propose(payload)

    def propose_change(self, change: Change) -> EntryId:
        """Begin to change the membership: see the core, also for what is raised."""
        name = self.raft.propose_change(change)
        self.events.info("membership_change", index=name.index, **change.described())
        self._runtime.wake()
        return name

    def members_changed(self) -> None:
        """Other nodes are members than before. What those said who are gone is forgotten, also where others have their names."""
        for node in self.match_indexes.drop_former_members():
            self._divergence.forget(node)
            self._space.forget(node)

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Ask for a linearizable read point, in a turn that has a `process_ready` yet to come; the answer is `Listener.read_index_confirmed`. See the core."""
        self.raft.read_index(context, lease=lease)

    def notify_commit(self, node: NodeId, index: Index) -> None:
        """Somebody at `node` waits for the entry `index`: it hears at once when that is committed."""
        self.raft.tell_commit(node, index)

    def transfer_leadership(self, to: NodeId | None) -> NodeId:
        """Hand over the leadership, which this node must have.

        Args:
            to: a voter; None for the best one: a peer that is connected and has its state, if possible with room for writes, and has
                most of the log.

        Returns:
            Who has been chosen. Whether it takes over shows later: `raft.transfer_leadership`.

        Raises:
            NotLeader, InvalidRequest: see the core; nothing has changed.
        """
        if to is None:
            progress = self.raft.progress().items()
            fitness, voting = self._space.fitness, self.raft.view.voting
            voters = [(fitness(peer), view.match, peer) for peer, view in progress if peer in voting and view.counts]
            if not voters:
                raise InvalidRequest("there is no other voter to hand the leadership to")
            to = max(voters)[2]
        self.raft.transfer_leadership(to)
        self.events.info("leadership_transfer", to=to)
        self._runtime.wake()
        return to

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute a long read on a consistent view, off the event loop. Of a state that is fenced or replaced by then nothing is told."""
        self.background_reads.run(self.machine, command, done)

    def is_live(self, machine: KvMachine) -> bool:
        """Whether `machine` is the state machine, and is not being replaced: otherwise its store may be closed under it."""
        return self.machine is machine and self._installing is None and not self._closed

    # What happens to the replica.

    def tick(self, count: int) -> None:
        """`count` ticks of time have passed."""
        self._ticks += count
        for _ in range(count):
            self.raft.tick()
        self.versions.tick(count * self._settings.tick_ms)
        self._sender.tick(count * self._settings.tick_ms)
        self._receiver.tick(count * self._settings.tick_ms)
        if self._ticks % self._settings.heartbeat_ticks < count:
            if self._begins_look():
                self._watch_space()
                self.exchange_health()
            self._compaction.if_due(self._ticks)
            self._fence_mark.tick(self._ticks)
        while self.machine.faults:
            self.events.error("command_failed", index=self.applied_index, reason=repr(self.machine.faults.popleft()))
        if self._to_apply or self.raft.has_ready():
            self._runtime.wake()

    def _begins_look(self) -> bool:
        """Whether to look at disk and health at this heartbeat. That is done at each, but while nothing happens only every `LULL_MS`."""
        well = self.idle and self.ready_to_serve and self.out_of_space is None
        seen = (self.raft.log.last, self.applied_index, self.raft.term, self.raft.leader) if well else None
        if well and seen == self._seen and (self._ticks - self._looked_ticks) * self._settings.tick_ms < LULL_MS:
            return False
        self._seen, self._looked_ticks = seen, self._ticks
        return True

    def receive(self, sender: NodeId, value: object) -> None:
        """A peer sent `value`: a message of the core, or a frame of the replica's own."""
        match value:
            case MessageBase() if type(value) is not InstallSnapshot:
                self.raft.step(value)  # type: ignore[arg-type]  # what has this base is a Message
            case Health() if self.raft.view.member(sender) is None:
                self.raft.dropped["health of no member"] += 1
            case Health():
                self.versions.heard(sender, value)
                self._divergence.heard(sender, value.digests, value.quarantined is not None)
                self._space.heard(sender, value)
                if value.refusing_writes:  # this node may be on the same disk
                    self._seen = None
                self.match_indexes.heard(sender, value.applied, value.last)
                self._heard(sender, value)
            case Quarantine() if sender == self.raft.leader and value.index >= self._state_from:
                self._quarantine(f"the state here differs from the majority's at index {value.index}: {value.reason}")
            case SnapshotOffer():
                if self._staged is None and self._installing is None:
                    self._receiver.offered(sender, value)
                else:  # to stage another would remove the one that waits
                    self._runtime.send(sender, SnapshotDone(value.id, False, "another snapshot is being installed"))
            case Quarantine():
                self.raft.dropped["fence of no leader, or of a state that is gone"] += 1
            case SnapshotChunk():
                self._receiver.chunk(sender, value)
            case SnapshotChunkRequest():
                self._sender.wanted(sender, value)
            case SnapshotDone():
                self._sender.done(sender, value)
                self._receiver.stopped(sender, value)
            case EntriesResponse():
                self.raft.dropped["answer to a repair that has ended"] += 1
            case InstallSnapshot():
                self.raft.dropped["snapshot without files"] += 1
        if self.raft.has_ready():
            self._runtime.wake()

    def peer_connected(self, peer: NodeId) -> None:
        """There is a new connection to `peer`; what left before may be lost. The clock here is told before any vote, for a leader stamps
        its first entry by what it has heard of a majority."""
        self._sender.peer_lost(peer)
        self._runtime.send(peer, self._own_health())

    def peer_lost(self, peer: NodeId) -> None:
        """The connection to `peer` broke."""
        self._sender.peer_lost(peer)
        self._divergence.forget(peer)
        self._space.forget(peer)
        self.versions.forget(peer)
        self.raft.peer_lost(peer)
        self._runtime.wake()

    def persisted(self, number: int) -> None:
        """The log has made every Ready up to `number` durable."""
        self._acknowledge(number)
        if self.raft.has_ready() or self._tell.awaits_log:
            self._runtime.wake()

    def _acknowledge(self, number: int) -> None:
        """Every Ready up to `number` is durable: say so to whom it concerns."""
        while self._unpersisted and (self._unpersisted[0].number <= number or not self._unpersisted[0].must_persist):
            ready = self._unpersisted.popleft()
            self.raft.persisted(ready.number)
            if ready.messages_after_persist:
                self._send(ready.messages_after_persist)
        if self._was_suspect and self.raft.suspect is None:
            self._was_suspect = False
            self._log.clear_uncertain_tail()
            self.events.info("suspicion_cleared", last=self.raft.last_index)

    def log_full(self, full: bool) -> None:
        """The log has no space (or has some again). Writes are refused meanwhile; reads go on."""
        self._space.log_full(full)

    def process_ready(self, now_ms: int) -> bool:
        """Handle what the core has ready, a bounded number of Readies; asks for another call if there is more. Returns whether the listener
        was told of anything that it may have waited for.

        Raises:
            StorageError: the disk failed; the node must stop.
            InvariantBroken: a bug; the node must stop.
        """
        raft = self.raft
        self._apply_room = APPLY_BYTES
        told = bool(self._to_apply)
        if self._installing is not None:
            if not self._installed:
                return False
            self._resume(now_ms)
            told = True
        if self._to_apply:
            self._apply(now_ms)
        for _ in range(MAX_READIES_PER_CALL):
            if self._installing is not None or not raft.has_ready():
                break
            ready = raft.ready()
            told = told or bool(ready.committed or ready.reads) or ready.role is not None
            if ready.snapshot is not None:
                self._install(ready, ready.snapshot)
            else:
                self._execute(ready, now_ms)
                if len(ready.committed) > 1:
                    self._runtime.wake()  # a page of entries is enough for one turn: what else waits is heartbeats
                    break
        else:
            self._runtime.wake()
        if self._staged is not None and self._installing is None and not raft.has_ready():
            self._discard_unwanted()
        if raft.log.persisted == raft.log.last:
            self._tell.appended(now_ms)
        return told

    # Executing a Ready.

    def _execute(self, ready: Ready, now_ms: int) -> None:
        self._unpersisted.append(ready)
        must_persist = ready.must_persist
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
        if ready.committed:
            self._to_apply.extend(ready.committed)
            if ready.entries and self.raft.role is not Role.LEADER:
                self.apply_deferred = True
            else:
                self._apply(now_ms)
        for read in ready.reads:
            self._tell.read_index_confirmed(read.context, read.index)

    def _send(self, messages: Sequence[Message]) -> None:
        for message in messages:
            if message.to == self.node:
                self.raft.step(message)
            elif isinstance(message, InstallSnapshot):
                if self.ready_to_serve:
                    self._sender.start(message)
                else:  # there is no state to send at present; the core asks again
                    self.raft.snapshot_finished(message.to, False)
            else:
                self._runtime.send(message.to, message)

    def _fetch(self, fetch: Fetch) -> None:
        def done(result: Sequence[Entry] | BaseException) -> None:
            if isinstance(result, BaseException):
                raise result
            self.raft.fetched(fetch.peer, tuple(result))
            self._runtime.wake()

        self._runtime.background(lambda: self._log.read(fetch.first, fetch.last, fetch.max_bytes), done)

    def _role_changed(self, change: RoleChange, now_ms: int) -> None:
        self.events.info("role_changed", role=str(change.role), term=change.term, leader=change.leader)
        if change.role is Role.LEADER and self.raft.fenced is not None:
            self.events.warning("leading_without_state", reason=self.raft.fenced)
        if change.role is not Role.LEADER:
            self._sender.stop_all()
            self._alarm = None
        self._tell.role_changed(change, now_ms)

    def resume_apply(self, now_ms: int) -> None:
        """The log has begun with what was for it: apply what waits for that."""
        self.apply_deferred = False
        self._apply(now_ms)

    def _apply(self, now_ms: int) -> None:
        """Apply what waits, as much as one turn of the event loop should: a node that catches up also has to hear its peers and to
        answer them. A store that cannot keep up or has no space leaves the rest waiting, in order. When the core has taken a snapshot,
        what waits is part of it."""
        if not self._to_apply or self._applier.computing or self._space.store_failed or self.raft.snapshot is not None:
            return
        if (
            self.machine.applied_index > self._told_index
        ):  # the store has kept a write that it had refused for want of space
            self._told_index = self.machine.applied_index
            forget_applied(self._to_apply, self._told_index)
            self._tell.snapshot_installed(now_ms)
        try:
            while self._to_apply and self._apply_room > 0:
                applied = self._applier.apply(self.machine, self._to_apply[0])
                if applied is None:
                    break
                entry = self._to_apply.popleft()
                self._apply_room -= max(len(entry.payload), applied.steps * APPLY_STEP_BYTES) + APPLY_OVERHEAD_BYTES
                self._told_index = max(self._told_index, entry.index)
                self._tell.applied(entry.index, applied.groups, now_ms, applied.pushed)
            if self._to_apply:
                self._runtime.wake()
        except Busy:
            self.events.debug("store_busy", waiting=len(self._to_apply))  # the next tick tries again
        except DiskFull as error:
            self._space.store_failed = True
            self.events.error("store_disk_full", reason=str(error), applied=self.machine.applied_index)
            self._space.reclaim_space(str(error))
            self.raft.step_down()  # another node's state may still have space, and reads wait for what is applied
        self.raft.applied(self.machine.applied_index)

    def _forget_waiting(self) -> None:
        """What waits to be applied never will be."""
        self._to_apply.clear()
        self._applier.forget()

    # A full disk.

    def _watch_space(self) -> None:
        self._space.look()
        if (
            self._space.store_failed
            and not self._space.low
            and not (self._reopening or self._applier.computing or self._installing)
        ):
            self._reopen()
        if self._space.gives_way and (to := self.raft.give_way(self._space.able)) is not None:
            self.events.warning("leader_gives_way", to=to, reason=self._space.out_of_space)

    def _reopen(self) -> None:
        """There is space again: open the store as it was at its last flush, and replay the log up to where the core believes it is."""
        self._reopening = self._closed = True
        target = self.raft.applied_index

        def work() -> KvMachine:
            machine = self._make_machine(self._state.reopen())
            while machine.applied_index < target:
                entries = self._log.read(machine.applied_index + 1, target, REPLAY_BYTES)
                if not entries:
                    raise InvariantBroken(
                        f"the log no longer holds entry {machine.applied_index + 1}, which the store lost"
                    )
                for entry in entries:
                    apply_entry(machine, entry, self.events)
            return machine

        def done(result: KvMachine | BaseException) -> None:
            self._reopening = False
            install, self._install_waits = self._install_waits, None
            if install is not None:
                install()  # whatever came of the old state, a snapshot takes its place
                return
            if isinstance(result, DiskFull | Busy):
                return
            if isinstance(result, BaseException):
                raise result
            self.machine = result
            self._applier.forget()
            self._space.store_failed = self._closed = False
            self.events.info("store_reopened", applied=result.applied_index)
            self._runtime.wake()

        self._runtime.background(work, done)

    # Snapshots.

    def _snapshot_sent(self, peer: NodeId, ok: bool) -> None:
        self.raft.snapshot_finished(peer, ok)
        self._catching_up.transfer_ended(peer, ok, self._log.size_bytes)
        self._runtime.wake()

    def _snapshot_received(self, message: InstallSnapshot, staging: Staging) -> None:
        """Everything of a snapshot is here: ask the core whether it is wanted. `process_ready` drops it when it is not."""
        if self._staged is not None or self._installing is not None:
            self._runtime.background(staging.discard, raise_error)
            return
        self._staged = staging
        self.raft.step(message)
        self._runtime.wake()

    def _discard_unwanted(self) -> None:
        staged, self._staged = self._staged, None
        if staged is not None:
            self._runtime.background(staged.discard, raise_error)

    def _install(self, ready: Ready, meta: SnapshotMeta) -> None:
        """Put the staged snapshot in the place of the state, off the event loop; the Ready goes on when that is done."""
        staged, self._staged = self._staged, None
        if staged is None:
            raise InvariantBroken(f"the core installs a snapshot at {meta.index}, and none has arrived")
        self._installing = ready
        self._installed = False
        self._forget_waiting()
        attempts = iter(range(1, INSTALL_ATTEMPTS))

        def installed(result: KvMachine | BaseException) -> None:
            if isinstance(result, DiskFull) and next(attempts, None) is not None:
                self.events.error("store_disk_full", reason=str(result), applied=self.machine.applied_index)
                self._space.reclaim_space(str(result))
                self._runtime.after(INSTALL_AGAIN_MS, install)
                return
            if isinstance(result, BaseException):
                raise result
            if (result.applied_index, result.applied_term) != (meta.index, meta.term):
                raise InvariantBroken(
                    f"the snapshot at {meta.index} (term {meta.term}) holds a state at {result.applied_index} (term {result.applied_term})"
                )
            self.machine = result
            self._state_from = meta.index
            self._fence_mark.end()
            self._space.store_failed = self._closed = False
            self._installed = True
            self._runtime.wake()

        def install() -> None:
            self._runtime.background(lambda: self._make_machine(self._state.install(staged)), installed)

        if self._reopening:
            self._install_waits = install  # it would close the store in which the log is being replayed
        else:
            install()

    def _resume(self, now_ms: int) -> None:
        ready, self._installing = self._installing, None
        if ready is None or ready.snapshot is None:
            raise InvariantBroken("nothing is being installed")
        self.events.info("snapshot_installed", index=ready.snapshot.index, term=ready.snapshot.term)
        if (
            ready.snapshot.index > self._told_index
        ):  # else nothing was skipped: the state went back, and comes forward again
            self._told_index = ready.snapshot.index
            self._tell.snapshot_installed(
                now_ms
            )  # before later entries are: by those it would take earlier answers for lost
        self._execute(ready, now_ms)

    def compact(self) -> None:
        """Flush the state and cut the log now, whatever its size, if there is anything to cut."""
        self._compaction.now()

    # Health and divergence.

    def _own_health(self) -> Health:
        # A state that is being replaced tells no digests, also when the core has taken the snapshot: they would have it fenced again.
        serves = self.ready_to_serve and self._staged is None
        return self.versions.add_report(
            self._health(tuple(self.machine.digest_ring.report(DIGESTS_TOLD)) if serves else ())
        )

    def exchange_health(self) -> None:
        """Send this node's health to the other members."""
        health = self._own_health()
        for peer in self.raft.view.nodes:
            if peer != self.node and self._should_send_health(peer, health):
                self._runtime.send(peer, health)
        if self.raft.role is Role.LEADER and self.ready_to_serve:
            self._judge()

    def _judge(self) -> None:
        """Compare what the voters told of their state, and act on it."""
        judged = self._divergence.judge(self.machine.digest_ring.pairs(), self.raft.configuration.voters)
        if judged is None:
            self._alarm = None
            return
        if self._alarm != (judged.index, judged.wrong):
            self._alarm = (judged.index, judged.wrong)
            self.events.error(
                "replicas_differ", index=judged.index, wrong=judged.wrong or "no majority: nobody is rebuilt"
            )
        for node in judged.wrong:
            if node == self.node:
                self._quarantine(f"the state here differs from the majority's at index {judged.index}")
                return
            self._runtime.send(node, Quarantine(judged.index, f"{self.node} leads term {self.term}"))
            self._divergence.forget(node)

    def _quarantine(self, reason: str) -> None:
        """The state is wrong: from now on it is not served, and from the next write to the disk on no restart changes that."""
        if self.raft.fenced is None and self.raft.snapshot is None and self._installing is None:
            self.events.error("fenced", reason=reason)
            self._forget_waiting()
            self.raft.request_snapshot(reason)
            self._sender.distrust()
            self._fence_mark.put_up(reason)
            self._runtime.wake()
