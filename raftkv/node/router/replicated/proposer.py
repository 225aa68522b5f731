"""The leader's side of writes: collects session batches, its own and forwarded ones, and proposes them as log entries.

Session batches accumulate while a WAL write is in progress, and the next entry carries them all (group commit).

Invariants:

- The session batches of one node enter the log in arrival order. One that would leave a gap after a refused one is
  refused too; the state machine would reject it, but only after it had used space in the log.
- A session batch that is nested too deeply to decode never enters the log, because it would stop every replica.
- Each node withholds its own writes that the leader has no room for. What was on its way is accepted, from the reserve:
  a refused session batch would hold up all later writes of its node, deletes included.
- Forwarded session batches are dropped when this node stops leading. Their nodes resend them.
- A batch that needs preparing, as one with scripts does, waits until the `BatchPreparer` may start. Nothing else is
  proposed until it has been prepared, except a step of sharding or settings; the batch is then prepared again. A node whose files
  are lost refuses it unprepared, while its writes can still get a definite error.
"""

import enum
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Protocol

from msgspec import Struct, structs

from raftkv.errors import Busy, NotLeader, Unavailable
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, WallOffsets, encode_batch
from raftkv.kv.cluster_settings import ClusterSettings
from raftkv.kv.commands.table import MAX_NESTING, may_enter_log
from raftkv.kv.replies import Failure
from raftkv.kv.sessions import SessionBatchReplies
from raftkv.kv.shards.steps import Step
from raftkv.node.router.interfaces import ClockInterface, ReplicaInterface, RouterSettings
from raftkv.node.router.replicated.encoded_size import OVERHEAD_BYTES, max_encoded_bytes
from raftkv.node.router.replicated.session import PendingBatch, WriteSession
from raftkv.raft.types import Index, NodeId


class StopReason(enum.Enum):
    """Why `Proposer.propose` stopped."""

    DONE = "done"
    """Nothing is waiting, or a WAL write is in progress."""
    BUSY = "busy"
    """The replica accepts no proposal now."""
    NOT_LEADER = "not_leader"


class BatchPreparer(Protocol):
    """Completes a batch from the leader's state before it is proposed. The dry run of scripts implements it."""

    def is_needed(self, session_batches: Sequence[SessionBatch]) -> bool:
        """Return whether a batch of `session_batches` must wait for `may_start` before it is stamped."""

    @property
    def may_start(self) -> bool:
        """Whether a batch can be prepared now."""

    def start(self, batch: Batch, max_bytes: int, now_ms: int, done: Callable[[Batch], None]) -> None:
        """Prepare `batch`. `done` gets the result, whose encoding has at most `max_bytes`."""

    def cancel(self) -> None:
        """Discard the latest preparation, and cut it short if it is still running."""


class _Source:
    """A peer's waiting session batches, and the sequence number `expected` next from it (None for any)."""

    __slots__ = ("expected", "node", "session", "session_batches")

    def __init__(self, node: NodeId) -> None:
        self.node = node
        self.session_batches: deque[SessionBatch] = deque()
        self.session = b""
        self.expected: int | None = None


class _Collected(Struct):
    """The session batches of one log entry: all in their order, and the same by where they came from.

    `is_full` says that more were waiting than fit.
    """

    session_batches: list[SessionBatch]
    own: list[PendingBatch]
    forwarded: list[tuple[_Source, SessionBatch]]
    is_full: bool = False


class Proposer:
    """Builds and proposes log entries.

    Args:
        replica: appends the entries.
        settings: the limits.
        clock: timestamps the entries.
        own: this node's write session.
        preparer: completes some batches before they are proposed.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        clock: ClockInterface,
        own: WriteSession,
        preparer: BatchPreparer,
    ) -> None:
        self._preparer = preparer
        self._awaits_preparer = False
        """Whether the next batch needs preparing, which cannot start yet."""
        self.preparing = False
        """Whether a batch of this term is being prepared."""
        self._is_overtaken = False
        """Whether a step has entered the log since that preparation began."""
        self._terms_led = 0
        self._replica = replica
        self._settings = settings
        self._clock = clock
        self._own = own
        self._sources: dict[NodeId, _Source] = {}
        self.waiting_bytes = 0
        """The bytes of the forwarded session batches that are waiting."""
        self._rotation = 0
        self.blocked = False
        """Whether a proposal was refused, so that none is tried before `unblock`."""
        self._last_stamp_ms = 0
        self.last_index: Index = 0
        """The index of the last entry proposed here in this term, or 0."""
        self.step_index: Index = 0
        """The same for the last entry with a step of sharding."""
        self._clock_runs = False
        self._proposed_offsets: WallOffsets | None = None
        self.unavailable: str | None = None
        """Why this leader cannot accept any write now, if so."""

    def lead(self, now_ms: int) -> None:
        """Start a new term as leader."""
        self.forget()
        self.clock_runs(now_ms)

    def forget(self) -> None:
        """Drop the state of the last leadership, including all forwarded session batches."""
        self._sources.clear()
        self.waiting_bytes = 0
        self._last_stamp_ms = 0
        self.last_index = self.step_index = 0
        self._clock_runs = False
        self._proposed_offsets = None
        if self.preparing:
            self._preparer.cancel()
        self._awaits_preparer = self.preparing = False
        self._terms_led += 1
        self.unblock()

    def unblock(self) -> None:
        """Let the next `propose` try again after a refusal."""
        self.blocked = False
        self.unavailable = None

    # Forwarded session batches.

    def accept(self, node: NodeId, session_batch: SessionBatch) -> str | None:
        """Queue a session batch of `node`, or return the reason for refusing it."""
        size = len(session_batch.commands) + OVERHEAD_BYTES
        source = self._sources.setdefault(node, _Source(node))
        if source.session != session_batch.session:
            source.session = session_batch.session
            source.expected = None
        if source.expected is not None and session_batch.first > source.expected:
            applied = self._replica.machine.session_last(session_batch.session) or 0
            if session_batch.first > applied + 1:
                return "gap"
        reason = self._refusal(size)
        if reason is None and not may_enter_log(session_batch.commands):  # last, because it is the slowest check
            reason = (
                f"the commands are nested in more than {MAX_NESTING} levels, or one of them is unknown to this leader"
            )
        if reason is not None:
            if source.expected is None:
                source.expected = session_batch.first
            return reason
        source.session_batches.append(session_batch)
        source.expected = max(source.expected or 0, session_batch.first + session_batch.count)
        self.waiting_bytes += size
        return None

    def _refusal(self, size: int) -> str | None:
        most = max_encoded_bytes(self._settings) + OVERHEAD_BYTES
        if size > most:  # its node has checked this too
            return f"the session batch has {size} bytes and an entry holds at most {most}"
        if self.unavailable is not None:
            return self.unavailable
        # The first one is accepted whatever its size.
        if self.waiting_bytes and self.waiting_bytes + size > self._settings.max_forwarded_bytes:
            return f"more than {self._settings.max_forwarded_bytes} bytes of forwarded writes would wait at the leader"
        return None

    def give_back(self) -> Iterator[tuple[NodeId, SessionBatch]]:
        """Drop all forwarded session batches, and yield the first of each node, for a refusal message."""
        for node, source in self._sources.items():
            if source.session_batches:
                source.expected = source.session_batches[0].first
                yield node, source.session_batches[0]
                source.session_batches.clear()
        self.waiting_bytes = 0

    def node_gone(self, node: NodeId) -> None:
        """Handle a lost connection to `node`, which will resend from its oldest unanswered batch."""
        self._clock.forget(node)
        source = self._sources.get(node)
        if source is not None:
            source.expected = None

    def applied(self, replies: SessionBatchReplies) -> None:
        """If the state machine rejected a session batch, accept any starting number from its node."""
        if replies.problem is not None:
            for source in self._sources.values():
                if source.session == replies.session:
                    source.expected = None

    # Proposing.

    def propose(self, now_ms: int) -> StopReason:
        """Propose what has been collected, unless a WAL write is in progress."""
        if self.blocked:
            return StopReason.BUSY
        must_wait = self._awaits_preparer and not self._preparer.may_start and not self._replica.files_lost
        if self._replica.appending or must_wait:
            return StopReason.DONE
        self._awaits_preparer = False
        self._own.growth_limit = self._replica.growth_limit
        for _ in range(self._settings.batches_per_append):
            if self.preparing:
                break
            collected = self._collect(now_ms)
            outcome = self._propose_one(collected, now_ms)
            if outcome is not StopReason.DONE or not collected.is_full:
                return outcome
        return StopReason.DONE

    def _collect(self, now_ms: int) -> _Collected:
        """Take session batches from all nodes in round-robin order, until the entry is full or none is left."""
        settings, collected = self._settings, _Collected([], [], [])
        sources: deque[_Source | None] = deque(
            [None, *[source for source in self._sources.values() if source.session_batches]]
        )
        sources.rotate(-(self._rotation % len(sources)))
        self._rotation += 1
        size = count = 0
        while sources:
            source = sources.popleft()
            pending = self._own.take(now_ms) if source is None else None
            if pending is not None:
                session_batch = pending.session_batch
            elif source is not None and source.session_batches:
                session_batch = source.session_batches[0]
            else:
                continue
            size += len(session_batch.commands) + OVERHEAD_BYTES
            count += session_batch.count
            if collected.session_batches and (size > settings.batch_bytes or count > settings.batch_commands):
                if pending is not None:
                    self._own.put_back(pending)
                collected.is_full = True
                break
            collected.session_batches.append(session_batch)
            if pending is not None:
                collected.own.append(pending)
            elif source is not None:
                collected.forwarded.append((source, source.session_batches.popleft()))
                self.waiting_bytes -= len(session_batch.commands) + OVERHEAD_BYTES
            sources.append(source)
        return collected

    def _propose_one(self, collected: _Collected, now_ms: int) -> StopReason:
        """Propose one entry, or start to prepare it. If that is refused, put its session batches back."""
        if not collected.session_batches:  # this node's window is full, it backs off, or its writes were all dropped
            return StopReason.DONE
        needs_preparing = self._preparer.is_needed(collected.session_batches) and not self._replica.files_lost
        self._awaits_preparer = needs_preparing and not self._preparer.may_start
        batch = None if self._awaits_preparer else self._stamp(collected.session_batches, now_ms)
        if batch is None:
            outcome = StopReason.BUSY
        elif needs_preparing:
            self.preparing, self._is_overtaken, outcome = True, False, StopReason.DONE
            done = partial(self._prepared, self._terms_led, collected, now_ms)
            self._preparer.start(batch, self._settings.max_log_entry_bytes, now_ms, done)
        else:
            outcome = self._append(batch, collected.forwarded)
        if outcome is StopReason.DONE:
            for pending in collected.own:
                self._own.transmitted(pending, now_ms)
        else:
            for pending in reversed(collected.own):
                self._own.put_back(pending)
            self._put_back(collected.forwarded)
        return outcome

    def _prepared(self, terms_led: int, collected: _Collected, started_ms: int, batch: Batch) -> None:
        """Append the prepared `batch`. If that is refused, have its session batches proposed again."""
        if terms_led != self._terms_led:  # the nodes have resent them to the next leader
            return
        self.preparing = False
        if not self._is_overtaken and self._append(batch, collected.forwarded) is StopReason.DONE:
            return
        self._preparer.cancel()
        for pending in collected.own:
            if self._replica.files_lost and pending.transmissions == 1:  # it is in no log, and never will be
                pending.answer_all(Failure("CLUSTERDOWN", self._replica.files_lost))
        if collected.own:
            first = collected.own[0].session_batch
            self._own.refused(first.session, first.first, started_ms)
        self._put_back(collected.forwarded)

    def _put_back(self, forwarded: list[tuple[_Source, SessionBatch]]) -> None:
        for source, session_batch in reversed(forwarded):
            source.session_batches.appendleft(session_batch)
            self.waiting_bytes += len(session_batch.commands) + OVERHEAD_BYTES

    def _stamp(self, session_batches: list[SessionBatch], now_ms: int) -> Batch | None:
        """Return a batch with the time and the machine version, or None if one of them is not known yet."""
        machine = self._replica.machine
        has_time = (self._clock_runs or self.clock_runs(now_ms)) and not self._clock.is_paused(now_ms)
        version = self._replica.versions.batch_version() if has_time else None
        if version is None:
            self.blocked = True  # until the next heartbeat or applied entry
            return None
        stamp_ms = self._clock.stamp(machine.clock_ms, now_ms)
        recorded = self._proposed_offsets or machine.offsets
        offsets = self._clock.new_offsets(recorded)
        return Batch(FORMAT_VERSION, version, stamp_ms, session_batches, offsets)

    def _append(self, batch: Batch, forwarded: Sequence[tuple[_Source, SessionBatch]] = ()) -> StopReason:
        """Append `batch` to the log. The nodes of its `forwarded` session batches are notified of its commit."""
        try:
            entry = self._replica.propose(encode_batch(batch))
        except NotLeader:
            return StopReason.NOT_LEADER
        except Busy:
            self.blocked = True
            return StopReason.BUSY
        except Unavailable as error:
            self.blocked = True
            self.unavailable = str(error)
            return StopReason.BUSY
        self._replica.versions.proposed(batch.machine_version)
        self._proposed_offsets = batch.offsets or self._proposed_offsets
        self._last_stamp_ms = batch.stamp_ms
        self.last_index = entry.index
        if batch.step is not None:
            self.step_index = entry.index
        for source, _ in forwarded:
            self._replica.notify_commit(source.node, entry.index)
        return StopReason.DONE

    def _propose_empty(self, now_ms: int, registry_bytes: int | None = None) -> bool:
        """Propose a batch without commands, for its timestamp or version. Return whether it was appended."""
        if self.preparing or (self._awaits_preparer and (self.waiting_bytes or self._own.waiting)):
            return False  # it would delay the batch to be prepared, whose stamp serves as well
        batch = self._stamp([], now_ms)
        return (
            batch is not None and self._append(structs.replace(batch, registry_bytes=registry_bytes)) is StopReason.DONE
        )

    def trim_registry_history(self, size_bytes: int, now_ms: int) -> Index:
        """Propose to trim the registry's history to `size_bytes`. Return the entry's index, or 0 if it has to wait."""
        return self.last_index if not self.blocked and self._propose_empty(now_ms, size_bytes) else 0

    def propose_step(self, step: Step, now_ms: int) -> Index:
        """Append an entry with a step of sharding, even at the quota, and return its index. Raises `Busy`."""
        return self._propose_ahead(now_ms, step=step)

    def propose_settings(self, settings: ClusterSettings, now_ms: int) -> Index:
        """Like `propose_step`, for the cluster's stored settings."""
        return self._propose_ahead(now_ms, settings=settings)

    def _propose_ahead(self, now_ms: int, step: Step | None = None, settings: ClusterSettings | None = None) -> Index:
        batch = self._stamp([], now_ms)
        if batch is None:
            raise Busy("the leader does not know the time or the machine version yet")
        if self._append(structs.replace(batch, step=step, settings=settings)) is not StopReason.DONE:
            raise Busy(self.unavailable or "the leader cannot append to its log at present")
        if self.preparing:
            self._is_overtaken = True
            self._preparer.cancel()
        return self.last_index

    def raise_version(self, now_ms: int) -> None:
        """Propose an empty batch if that raises the machine version, so that an idle cluster is upgraded too."""
        if not self.blocked and self._replica.versions.raise_is_due:
            self._propose_empty(now_ms)

    # The log's clock.

    def clock_runs(self, now_ms: int) -> bool:
        """Return whether this leader has taken over the log's clock. It must before it proposes or expires anything."""
        if not self._clock_runs:
            replica, machine = self._replica, self._replica.machine
            applied = replica.versions.log_is_known
            self._clock_runs = self._clock.start(
                replica.term, machine.clock_ms, machine.offsets, now_ms, log_is_applied=applied
            )
        return self._clock_runs

    def clock_ms(self, now_ms: int) -> int:
        """Return the timestamp that a batch made now would get, or 0 if that is not known yet."""
        runs = self._clock_runs or self.clock_runs(now_ms)
        return self._clock.stamp(self._replica.machine.clock_ms, now_ms) if runs else 0

    def follow_wall_clocks(self, now_ms: int) -> None:
        """Keep the log's offsets accurate while there are no writes, with an empty batch if needed."""
        if not self.clock_runs(now_ms):
            return
        machine = self._replica.machine
        recorded = self._proposed_offsets or machine.offsets
        self._clock.slew(recorded, now_ms)
        if self.blocked:
            return
        offsets = self._clock.new_offsets(recorded)
        # The offsets of individual voters only protect expiries, so without any they can wait for the next write.
        if offsets is not None and (offsets.cluster_ms != recorded.cluster_ms or machine.next_expiry_ms is not None):
            self._propose_empty(now_ms)

    def expiry_index(self, now_ms: int) -> Index | None:
        """Return the index that a linearizable read must wait for to see expired keys as deleted, or 0.

        If a key has expired and no entry in flight has a late enough timestamp, this proposes an empty batch. It returns
        None if that has to wait, as it does for scripts or for disk space. The reads of such keys must then wait too.
        """
        due_ms = self._replica.machine.next_expiry_ms
        if due_ms is None or self.clock_ms(now_ms) < due_ms:
            return 0
        on_its_way = self.last_index > self._replica.applied_index
        if on_its_way and self._last_stamp_ms >= due_ms:
            return self.last_index
        return self.last_index if not self.blocked and self._propose_empty(now_ms) else None
