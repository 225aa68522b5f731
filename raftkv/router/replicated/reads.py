"""Linearizable reads by read index (Raft thesis, section 6.4). Every node serves its own clients from its own state.

A node collects its clients' reads and requests one *read index* for all of them: the leader's commit index, confirmed
by a round of heartbeats. The leader asks its Raft core. A follower asks the leader, which answers at once if the two
form a quorum, and otherwise after a round that its own reads share. The node executes the reads once it has
applied that index.

Invariants:

- A read is executed only on a state that has applied a read index requested after the read arrived. A connection may
  choose a weaker level (consistency.py), and its own write may stand in for the read index (ordering.py).
- A process never reuses a request number, and different processes start far apart, so a late response matches nothing.
- A node has one request in flight, and reads that arrive meanwhile share the next. So a leader holds at most one
  request per node.
- A read has no effect. Its read index is requested again after a leader change or a stall, and a timeout is a definite
  error.
- No read sees what had expired when its read index was requested. Normally the read index includes the entry that
  deletes it. While a script delays that entry, the index is *early*, and only the reads that are affected wait.
- A write stands in only for an early index, because time has passed since its timestamp. A read that meets what has
  expired since then requests a read index after all.
- Without a leader nothing deletes expired data. Local reads then hide it, and the other levels wait if they meet it.
- A connection's reads are executed in order.
- The bytes read per loop iteration are limited, per client and in total. Nothing is read for a client whose output is
  full, so a pipeline may ask for more data than fits in memory.
- Once its index is confirmed, a read times out only if the node applies nothing for a whole request timeout.
- A read no longer times out once its index is applied: it then waits only for its client or for its share of the loop.
  The timeout applies again if the state is replaced by an older one.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final, cast

from msgspec import Struct

from raftkv.codec.peer_messages import EarlyReadIndex, ReadIndexRequest, ReadIndexResponse, ReadsRefused
from raftkv.errors import NotLeader
from raftkv.kv.command import Command, Read
from raftkv.kv.cost_limits import TooSlowForLoop
from raftkv.kv.leaderless import WithoutExpired, estimated_clock_ms
from raftkv.kv.replies import Failure, Reply, reply_bytes
from raftkv.kv.unless_expired import MUST_WAIT, UnlessExpired
from raftkv.raft.types import Index, NodeId
from raftkv.router.consistency import LINEARIZABLE, Freshness, Level
from raftkv.router.interfaces import ClockInterface, ReplicaInterface, RouterSettings
from raftkv.router.overload.limits import BACKGROUND_READS, READ_BYTES_PER_CLIENT, READ_BYTES_PER_ITERATION
from raftkv.router.replicated.targets import Client

UNREACHED: Final = 1 << 63
"""An index that no state ever applies."""

NO_LOCAL_READ: Final[Reply] = Failure("CLUSTERDOWN", "a local read is not possible")
"""A sentinel that `read_locally` returns. It is never sent to a client."""

_EARLY_READS: Final = 256
"""The reads of a run that are tried at a time under an early read index."""


class ReadRun(Struct, eq=False):
    """Consecutive reads of one connection. A slow read forms a run of its own.

    `commands` are the unanswered reads, and `before` is the connection's previous run while that is unfinished.
    `in_background` is set while the first read waits for another thread or runs there. TTLs are computed from
    `clock_ms`, or from the state's time if that is 0. `early` says that the state may still hold what has expired by
    `clock_ms`, and `awaits_expiry` that the first read depends on it. `covered` says that a write stands in for the
    read index.
    """

    connection: Client
    ticket: int
    commands: list[Command]
    deadline_ms: int
    freshness: Freshness
    before: ReadRun | None = None
    in_background: bool = False
    clock_ms: int = 0
    early: bool = False
    awaits_expiry: bool = False
    covered: bool = False

    @property
    def least(self) -> Index:
        """The index that the state must have applied at any consistency level."""
        return max(self.freshness.index, self.connection.newest_write)

    @property
    def finished(self) -> bool:
        """Whether all reads have been answered or the client has disconnected."""
        return not self.commands or self.connection.closed

    @property
    def may_run(self) -> bool:
        """Whether the first read may be executed now."""
        if self.before is not None:
            if not self.before.finished:
                return False
            self.before = None
        connection = self.connection
        held = self.in_background or self.awaits_expiry or connection.closed or connection.output_full
        return not held and bool(self.commands)

    def answer(self, replies: list[Reply]) -> None:
        """Answer the first reads with `replies`."""
        connection = self.connection
        if self.commands and not connection.closed:
            ticket = self.ticket
            self.ticket += len(replies)
            self.commands = self.commands[len(replies) :]
            connection.reads_answered(ticket, replies)

    def fail(self, failure: Failure) -> None:
        """Answer all remaining reads with `failure`."""
        if not self.finished:
            self.answer([failure] * len(self.commands))
            self.connection.timed_out = True


class _Round:
    """One read index request, with the local reads and the peers' requests (`others`) that share it.

    `index` is the read index, once it is confirmed. `expiry_index` is the entry that deletes the keys that have
    expired. The leader applies it before it responds, so peers are only given committed indexes. TTLs are computed from
    `clock_ms`, or from the state's time if that is 0. `lease` says that all local reads accept a leader lease.
    `early` says that a script delays the entry that deletes the expired keys.
    """

    __slots__ = ("asked_ms", "clock_ms", "early", "expiry_index", "index", "lease", "number", "others", "reads")

    def __init__(self, number: int, reads: list[ReadRun], asked_ms: int = 0) -> None:
        self.number = number
        self.reads = reads
        self.asked_ms = asked_ms
        self.lease = all(one.freshness.level is Level.LEASE for one in reads)
        self.others: dict[NodeId, ReadIndexRequest] = {}
        self.index: Index = 0
        self.expiry_index: Index = 0
        self.clock_ms = 0
        self.early = False


class ReadScheduler:
    """Holds a node's reads until they may be executed, and executes them.

    Args:
        replica: provides read indexes and the state machine.
        settings: limits and timeouts.
        send: sends a message to a peer; returns False if it certainly was not sent.
        wake: asks for another `serve` soon.
        seed: the start of this process's request numbers.
        clock_ms: converts monotonic time to the log's clock; returns 0 if only the state's time is known.
        clock: this node's view of the log's clock, for when there is no leader.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        send: Callable[[NodeId, object], bool],
        wake: Callable[[], None],
        seed: int,
        clock_ms: Callable[[int], int],
        clock: ClockInterface,
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._send = send
        self._wake = wake
        self._next_id = seed
        self._clock_ms = clock_ms
        self._clock = clock
        self.active = False
        """Whether `serve` must be called: a read has arrived, and `serve` has not found them all finished since."""
        self.latest: dict[Client, ReadRun] = {}
        """The newest run of each connection, which its next run must wait for."""
        self._awaiting_index: list[ReadRun] = []
        """The runs whose `least` index has not been applied."""
        self._awaiting_checked_at: Index = -1
        """The applied index when they were last checked."""
        self._last_confirmed: tuple[int, Index] = (0, UNREACHED)
        """The request time and the index of the newest applied read index, for bounded-staleness reads."""
        self._collected: list[ReadRun] = []
        self._others: dict[NodeId, ReadIndexRequest] = {}
        """The peers' requests that wait for the next round."""
        self._asked: _Round | None = None
        self._confirmed: list[_Round] = []
        self._ready: list[ReadRun] = []
        """The runs whose read index has been applied, in the order in which they will be served."""
        self._parked: dict[Client, list[ReadRun]] = {}
        """Ready runs of clients whose output is full. There may be many for a long time, so they are kept out of
        `_ready`."""
        self._ready_at: Index = 0
        """The applied index when runs last became ready. A diverged state may since have been replaced by an older one.
        """
        self._awaiting_expiry: list[ReadRun] = []
        """The ready runs that are tried again once the state has moved on from `_awaiting_expiry_at`."""
        self._awaiting_expiry_at: Index = 0
        self._slow_queue: deque[tuple[ReadRun, Command]] = deque()
        """The slow reads that have not been started."""
        self._slow_running = 0
        self._carried_over = 0
        """How many runs at the front of `_ready` are left over from the last loop iteration."""
        self._budget_bytes = READ_BYTES_PER_ITERATION
        """The bytes that may still be read in this loop iteration."""
        self._spent_bytes: dict[Client, int] = {}
        """The bytes read for each client in this loop iteration."""
        self._shared: dict[tuple[Index, Command], tuple[Reply, int]] = {}
        """The reply and the bytes read for each read of any age in this loop iteration, by applied index and read."""
        self._applied_ms = 0
        self._missed_index: Index = 0
        """The newest read index that the state did not approach for a whole request timeout."""
        self._resume_ms = 0
        self._pause_ms = settings.retry_ms

    # New reads.

    @property
    def in_flight(self) -> int:
        """The number of unanswered reads of this node's clients."""
        return sum(len(reads.commands) for reads in (*self._waiting(), *self._all_ready()) if not reads.finished)

    @property
    def confirmed_ms(self) -> int:
        """The state has every write that was acknowledged before this time; 0 if no such time is known."""
        asked_ms, index = self._last_confirmed
        return asked_ms if index <= self._replica.applied_index else 0

    @property
    def uses_views(self) -> bool:
        """Whether a read is running on a view, which later entries do not change."""
        return self._slow_running > 0

    def add(self, reads: ReadRun, now_ms: int) -> None:
        """Take a new run of reads. It is executed at once if its consistency level allows."""
        self.active = True
        if reads.freshness is LINEARIZABLE and not (
            reads.covered or reads.connection.logged_index or self._missed_index
        ):
            # A read index covers every write that was acknowledged by a quorum.
            self._collected.append(reads)
        elif reads.least > self._replica.applied_index and self._index_may_arrive(reads):
            self._awaiting_index.append(reads)
        elif self._may_read_locally(reads.freshness, now_ms):
            reads.covered = False
            if self._replica.leader is not None or not (clock_ms := self._stalled_expiry_ms(now_ms)):
                self._make_ready([reads], self._clock_ms(now_ms))
            elif reads.freshness.level is Level.LOCAL:
                reads.commands = [WithoutExpired(cast("Read", command), clock_ms) for command in reads.commands]
                self._make_ready([reads], clock_ms)
            else:  # the other levels never go back, and an entry that this node lacks may have renewed the data
                self._make_ready([reads], clock_ms, early=True)
            self._execute_newest()
        elif reads.covered and (current_ms := self._current_clock_ms(now_ms)) is not None:
            self._make_ready([reads], current_ms, early=True)
            self._execute_newest()
        elif self._lagging:
            reads.fail(self._lagging_failure(self._missed_index))
        else:
            reads.covered = False
            self._collected.append(reads)

    def _execute_newest(self) -> None:
        """Execute the run that has just become ready, and leave its rest to `serve`."""
        reads = self._ready[-1]
        self._execute(reads)
        if reads.finished:
            self._ready.pop()
        else:
            self._wake()

    def _current_clock_ms(self, now_ms: int) -> int | None:
        """Return the time on the leader's clock. If this node has not learned it, return None, or 0 if nothing expires."""
        if clock_ms := self._clock_ms(now_ms):
            return clock_ms
        report = self._clock.report(now_ms)
        if report is not None and report.term == self._replica.term:
            return report.mono_ms + report.log_base_ms
        return 0 if self._replica.machine.next_expiry_ms is None else None

    def _stalled_expiry_ms(self, now_ms: int) -> int:
        """Without a leader, return the time on the log's clock if something may have expired by now, and else 0."""
        machine = self._replica.machine
        due_ms = machine.next_expiry_ms
        if due_ms is None:
            return 0
        clock_ms = estimated_clock_ms(self._clock.report(now_ms), self._replica.node, machine.offsets)
        return clock_ms if clock_ms >= due_ms else 0

    def _index_may_arrive(self, reads: ReadRun) -> bool:
        """Return whether `reads` must still wait for their `least` index, after discarding a lost write."""
        machine = self._replica.machine
        reads.connection.forget_lost(machine.applied_index, machine.applied_term)
        return reads.least > machine.applied_index

    def read_locally(self, connection: Client, command: Command, now_ms: int, *, any_age: bool = False) -> Reply:
        """Execute `command` on the current state.

        Return `NO_LOCAL_READ` if that state is too stale for `connection`, the read is slow, or the budget is used up.
        Equal reads of `any_age` share one execution, because one change wakes all watchers of a key with the same read.
        """
        replica = self._replica
        if (
            not replica.ready_to_serve
            or self._budget_bytes <= 0
            or self._spent_bytes.get(connection, 0) > READ_BYTES_PER_CLIENT
        ):
            return NO_LOCAL_READ
        newest = max(connection.freshness.index, connection.newest_write)
        if not any_age and (newest > replica.applied_index or not self._may_read_locally(connection.freshness, now_ms)):
            return NO_LOCAL_READ
        if not any_age and replica.leader is None and self._stalled_expiry_ms(now_ms):
            return NO_LOCAL_READ
        if not any_age:
            found = self._read_inline(command, now_ms)
        elif (key := (replica.applied_index, command)) in self._shared:
            found = self._shared[key]
        else:
            found = self._shared[key] = self._read_inline(command, now_ms)
        self._spend(connection, found[1])
        return found[0]

    def _read_inline(self, command: Command, now_ms: int) -> tuple[Reply, int]:
        """Return the reply to `command`, or `NO_LOCAL_READ` if it is slow, and the bytes that it read."""
        machine = self._replica.machine
        before = machine.read_bytes
        try:
            reply = machine.read(command, self._clock_ms(now_ms))
        except TooSlowForLoop:
            reply = NO_LOCAL_READ
        return reply, machine.read_bytes - before

    def _spend(self, connection: Client, read_bytes: int) -> None:
        """Charge `read_bytes` to this loop iteration's budget."""
        self.active = True
        self._budget_bytes -= read_bytes
        self._spent_bytes[connection] = self._spent_bytes.get(connection, 0) + read_bytes

    def _may_read_locally(self, freshness: Freshness, now_ms: int) -> bool:
        """Return whether the current state is fresh enough without a new read index."""
        match freshness.level:
            case Level.LINEARIZABLE | Level.LEASE:
                return False
            case Level.BOUNDED:
                asked_ms, index = self._last_confirmed
                return index <= self._replica.applied_index and now_ms - asked_ms <= freshness.ms
            case _:
                return True

    def _waiting(self) -> Iterator[ReadRun]:
        """Yield the runs that wait for a read index or for the state."""
        yield from self._awaiting_index
        yield from self._collected
        for round_ in (*self._confirmed, *([self._asked] if self._asked else [])):
            yield from round_.reads

    def _all_ready(self) -> Iterator[ReadRun]:
        """Yield the runs that wait only for their client or for their share of the loop."""
        return chain(*self._parked.values(), self._ready)

    # Requesting a read index.

    def may_ask(self, now_ms: int) -> bool:
        """Return whether a read index is needed, no request is in flight, and the backoff is over."""
        return bool(self._collected or self._others) and self._asked is None and now_ms >= self._resume_ms

    def ask_core(self, expiry_index: Index, clock_ms: int, now_ms: int, *, early: bool = False) -> None:
        """Request a read index from this node's Raft core, as leader. See `_Round` for the arguments."""
        round_ = self._round(now_ms)
        try:
            self._replica.read_index(
                round_.number, lease=round_.lease and all(request.lease for request in self._others.values())
            )
        except NotLeader:
            return
        round_.expiry_index, round_.clock_ms, round_.early = expiry_index, clock_ms, early
        round_.others, self._others = self._others, {}
        self._start_round(round_)

    def ask_leader(self, leader: NodeId, now_ms: int) -> None:
        """Request a read index from the leader."""
        round_ = self._round(now_ms)
        if self._send(leader, ReadIndexRequest(round_.number, round_.lease, self._replica.confirm_term())):
            self._start_round(round_)
        else:
            self._back_off(now_ms)

    def _round(self, now_ms: int) -> _Round:
        return _Round(self._number(), self._collected, now_ms)

    def _start_round(self, round_: _Round) -> None:
        self._asked = round_
        self._collected = []

    def _number(self) -> int:
        self._next_id += 1
        return self._next_id

    def read_index_confirmed(
        self, number: int, index: Index, clock_ms: int | None = None, *, early: bool = False
    ) -> None:
        """Handle the response to request `number`. A remote leader also sends its time, and whether the index is early."""
        round_ = self._asked
        if round_ is None or round_.number != number:
            return
        self._asked = None
        self._pause_ms = self._settings.retry_ms
        round_.index = index
        if clock_ms is not None:
            round_.clock_ms, round_.early = clock_ms, early
        self._confirmed.append(round_)

    def refused(self, number: int, now_ms: int) -> None:
        """Handle a refusal by a node that does not lead: retry after a backoff."""
        if self._asked is not None and self._asked.number == number:
            self._abandon_round()
            self._back_off(now_ms)

    def ask_again(self) -> None:
        """Retry at once, because the leader or the connection to it has changed."""
        self._abandon_round()
        self._resume_ms = 0
        self._pause_ms = self._settings.retry_ms

    def _abandon_round(self) -> None:
        """Cancel the request in flight. Its reads share the next one."""
        round_, self._asked = self._asked, None
        if round_ is not None:
            self._collected[:0] = round_.reads
            self._others = round_.others | self._others

    def _back_off(self, now_ms: int) -> None:
        self._resume_ms = now_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, self._settings.max_retry_ms)

    # Requests of peers.

    def answer_at_once(self, node: NodeId, request: ReadIndexRequest, now_ms: int) -> bool:
        """Answer a peer's request without heartbeats if it confirms this leadership. Return whether it was answered.

        No other read may use that index: it may have begun after the peer sent the request and then elected another
        leader.
        """
        index = None if request.confirmation is None else self._replica.read_index_for(node, request.confirmation)
        if index is None:
            return False
        clock_ms, expires_at_ms = self._clock_ms(now_ms), self._replica.machine.next_expiry_ms
        if not clock_ms or (expires_at_ms is not None and expires_at_ms <= clock_ms):
            return False  # the entry that deletes expired keys takes a round anyway
        self._send(node, ReadIndexResponse(request.id, index, clock_ms))
        self._replica.notify_commit(node, index)
        return True

    def asked_by(self, node: NodeId, request: ReadIndexRequest) -> None:
        """Take a peer's read index request, as leader. It replaces that peer's previous request."""
        self.active = True
        self._others[node] = request

    def lose_lead(self) -> None:
        """Handle the end of a leadership. Unconfirmed rounds are void; a confirmed read index stays valid."""
        self._abandon_round()
        others, self._others = self._others, {}
        for node, request in others.items():
            self._send(node, ReadsRefused(request.id, "not the leader any more"))
        for round_ in self._confirmed:
            round_.expiry_index = 0

    def size_of(self, command: Command) -> int:
        """Estimate the bytes of the reply to the point read `command` at the current state. A reply that is a number,
        as that of `RewrittenBytes`, is the estimate."""
        local = self._replica.machine.local
        counted = local.lookups, local.misses
        try:
            reply = self._replica.machine.read(command)
            return reply if isinstance(reply, int) else reply_bytes(reply)
        except TooSlowForLoop:
            return READ_BYTES_PER_ITERATION
        finally:
            local.lookups, local.misses = counted  # an estimate is neither a hit nor a miss

    # Executing.

    def serve(self, now_ms: int) -> None:
        """Renew the budget, respond to peers, and execute the reads whose index has been applied."""
        self._budget_bytes = READ_BYTES_PER_ITERATION
        self._spent_bytes.clear()
        self._shared.clear()
        has_work = self._awaiting_index or self._confirmed or self._parked or self._awaiting_expiry or self._ready
        if not has_work:
            self.active = bool(self._collected or self._others or self._asked)
            return
        if not self._replica.ready_to_serve:
            return
        if self._awaiting_index and self._replica.applied_index != self._awaiting_checked_at:
            self._awaiting_checked_at = self._replica.applied_index
            early, self._awaiting_index = self._awaiting_index, []
            for reads in early:
                self.add(reads, now_ms)
        if self._confirmed:
            self._check_confirmed()
        if self._parked:
            self._unpark()
        if self._awaiting_expiry and self._replica.applied_index != self._awaiting_expiry_at:
            for reads in self._awaiting_expiry:
                reads.awaits_expiry = False
            self._awaiting_expiry.clear()
        if self._ready and self._replica.applied_index >= self._ready_at:
            self._execute_ready(now_ms)
        if self._slow_queue and self._replica.applied_index >= self._ready_at:
            self._start_slow_reads()

    def _unpark(self) -> None:
        """Requeue the runs of clients that have drained their output or disconnected, after the carried-over runs."""
        for connection in [
            connection for connection in self._parked if connection.closed or not connection.output_full
        ]:
            parked = self._parked.pop(connection)
            self._ready[self._carried_over : self._carried_over] = parked
            self._carried_over += len(parked)

    def _check_confirmed(self) -> None:
        applied = self._replica.applied_index
        for round_ in self._confirmed:
            if round_.expiry_index > applied:
                continue
            for node, request in round_.others.items():
                index = max(round_.index, round_.expiry_index)
                response = EarlyReadIndex if round_.early else ReadIndexResponse
                self._send(node, response(request.id, index, round_.clock_ms))
                self._replica.notify_commit(node, index)
            round_.others = {}
            if round_.index <= applied:
                if not (round_.lease or round_.early):
                    self._last_confirmed = max(self._last_confirmed, (round_.asked_ms, round_.index))
                if round_.reads:  # a round with only peers' requests must not raise `_ready_at`
                    # The leader knew only of the expiry times in the entries that it had applied.
                    early = round_.early or self._holds_expired(round_.clock_ms)
                    self._make_ready(round_.reads, round_.clock_ms, early=early)
                    round_.reads = []
        self._confirmed = [round_ for round_ in self._confirmed if round_.reads or round_.others]

    def _make_ready(self, runs: list[ReadRun], clock_ms: int, *, early: bool = False) -> None:
        for reads in runs:
            reads.clock_ms = clock_ms
            reads.early = early
        self._ready_at = max(self._ready_at, self._replica.applied_index)
        self._ready += runs

    def _execute_ready(self, now_ms: int) -> None:
        """Execute ready runs within this loop iteration's budget. Runs that got nothing go first in the next.

        New runs come before carried-over ones, but may use only half of the budget, so a short read does not wait for
        many long ones. A read's size is known only afterwards, so new runs are ordered by what their client read last.
        """
        new = self._ready[self._carried_over :]
        if self._carried_over:
            new.sort(key=lambda reads: reads.connection.read_bytes)
        begun = self._execute_some(new, READ_BYTES_PER_ITERATION // 2)
        ready = self._ready[: self._carried_over] + new[begun:]
        served = self._execute_some(ready, 0)
        self._ready = []
        for reads in ready[served:] + new[:begun] + ready[:served]:
            if reads.covered and reads.awaits_expiry:
                reads.covered = reads.awaits_expiry = False
                reads.deadline_ms = now_ms + self._settings.timeout_ms
                self._collected.append(reads)
            elif reads.commands and not reads.connection.closed:
                (self._parked.setdefault(reads.connection, []) if reads.connection.output_full else self._ready).append(
                    reads
                )
        self._carried_over = len(self._ready)
        if any(reads.may_run for reads in self._ready):
            self._wake()

    def _execute_some(self, ready: list[ReadRun], reserve_bytes: int) -> int:
        """Execute `ready` until only `reserve_bytes` of the budget remain. Return how many runs were served."""
        for served, reads in enumerate(ready):
            if self._budget_bytes <= reserve_bytes:
                return served
            connection = reads.connection
            if (
                connection.fast_request is None
                or connection.output_full
                or reads.in_background
                or reads.early
                or not reads.commands
            ):
                self._execute(reads)
            else:
                self._execute_fast(reads, connection)
        return len(ready)

    def _execute_fast(self, reads: ReadRun, connection: Client) -> None:
        """Execute a fast-path read. It is its client's only read in this loop iteration."""
        machine = self._replica.machine
        before = machine.read_bytes
        try:
            connection.reads_answered(reads.ticket, [machine.read(reads.commands[0], reads.clock_ms)])
            reads.commands = []
        except TooSlowForLoop:
            self._execute_slow(reads, reads.commands[0])
        self._spent_bytes[connection] = connection.read_bytes = read_bytes = machine.read_bytes - before
        self._budget_bytes -= read_bytes

    def _execute(self, reads: ReadRun) -> None:
        """Answer as many of `reads` as the budgets allow, if they may run."""
        connection = reads.connection
        spent_bytes = self._spent_bytes.get(connection, 0)
        if not reads.may_run or spent_bytes > READ_BYTES_PER_CLIENT or self._budget_bytes <= 0:
            return
        machine = self._replica.machine
        before = machine.read_bytes
        commands = self._checked_for_expiry(reads) if reads.early else reads.commands
        replies = (
            []
            if commands[0].slow
            else self._read(commands, reads.clock_ms, before + READ_BYTES_PER_CLIENT - spent_bytes)
        )
        read_bytes = machine.read_bytes - before
        self._budget_bytes -= read_bytes
        self._spent_bytes[connection] = connection.read_bytes = spent_bytes + read_bytes
        if not replies:
            self._execute_slow(reads, commands[0])
        elif reads.early:
            self._answer_early(reads, replies, machine.applied_index)
        else:
            reads.answer(replies)

    def _execute_slow(self, reads: ReadRun, command: Command) -> None:
        reads.in_background = True
        if self._slow_queue or self._slow_running >= BACKGROUND_READS:
            self._slow_queue.append((reads, command))
        else:
            self._start_slow(reads, command)

    def _start_slow_reads(self) -> None:
        """Start queued slow reads in arrival order, as far as the limit allows."""
        while self._slow_queue and self._slow_running < BACKGROUND_READS:
            reads, command = self._slow_queue.popleft()
            if not reads.finished:
                self._start_slow(reads, command)

    def _start_slow(self, reads: ReadRun, command: Command) -> None:
        index = self._replica.applied_index

        def done(reply: Reply) -> None:
            self._slow_running -= 1
            reads.in_background = False
            self._answer_early(reads, [reply], index)
            self._wake()

        self._slow_running += 1
        self._replica.read_in_background(command, done)

    def _holds_expired(self, clock_ms: int) -> bool:
        """Return whether a read of the state may see something that has expired by `clock_ms`."""
        machine = self._replica.machine
        due_ms = machine.next_expiry_ms
        return due_ms is not None and due_ms <= clock_ms and machine.clock_ms < clock_ms

    def _checked_for_expiry(self, reads: ReadRun) -> list[Command]:
        """Return the next commands of an early run, in a form that notices expired data if the state may hold any."""
        if not self._holds_expired(reads.clock_ms):
            reads.early = False
            return reads.commands
        return [UnlessExpired(cast("Read", command), reads.clock_ms) for command in reads.commands[:_EARLY_READS]]

    def _answer_early(self, reads: ReadRun, replies: list[Reply], index: Index) -> None:
        """Pass on `replies`, which are from the state at `index`, up to the first read that must wait for an expiry."""
        if MUST_WAIT in replies:
            del replies[replies.index(MUST_WAIT) :]
            if reads.covered:
                reads.awaits_expiry = True  # `_execute_ready` has it request a read index
            elif index == self._replica.applied_index:
                if not self._awaiting_expiry:
                    self._awaiting_expiry_at = index
                self._awaiting_expiry.append(reads)
                reads.awaits_expiry = True
        if replies:
            reads.answer(replies)

    def _read(self, commands: Sequence[Command], clock_ms: int, max_read_bytes: int) -> list[Reply]:
        """Execute `commands` until the machine's `read_bytes` exceeds `max_read_bytes` or a command turns out to be
        slow."""
        machine = self._replica.machine
        read = machine.read
        replies: list[Reply] = []
        if len(commands) > 1 and (replies := machine.read_gets(commands, max_read_bytes)):
            commands = () if machine.read_bytes > max_read_bytes else commands[len(replies) :]
        for command in commands:
            try:
                replies.append(read(command, clock_ms))
            except TooSlowForLoop:
                break
            if machine.read_bytes > max_read_bytes or replies[-1] is MUST_WAIT:
                break
        return replies

    # Timeouts.

    @property
    def _lagging(self) -> bool:
        """Whether the state still lacks an index that reads have timed out on. New reads then fail at once."""
        return self._replica.applied_index < self._missed_index

    def _lagging_failure(self, index: Index) -> Failure:
        applied = self._replica.applied_index
        return Failure(
            "CLUSTERDOWN", f"this node is behind: it has applied entry {applied} and needs {index}; ask another node"
        )

    def entry_applied(self, now_ms: int) -> None:
        """Note that the state is advancing towards the confirmed read indexes."""
        self._applied_ms = now_ms

    def tick(self, now_ms: int, late: Failure) -> None:
        """Fail overdue reads, with `late` unless the state is lagging, and retry a stalled request."""
        applied = self._replica.applied_index
        for round_ in self._confirmed:
            for reads in round_.reads:
                reads.deadline_ms = max(reads.deadline_ms, self._applied_ms + self._settings.timeout_ms)
            if round_.index <= applied:
                continue
            if now_ms - max(round_.asked_ms, self._applied_ms) >= self._settings.timeout_ms:
                self._missed_index = max(self._missed_index, round_.index)
            for reads in round_.reads:
                if self._lagging or reads.deadline_ms <= now_ms:
                    reads.fail(self._lagging_failure(round_.index))
        for reads in chain(self._waiting(), self._awaiting_expiry):
            if reads.deadline_ms <= now_ms:
                reads.fail(late)
        if applied < self._ready_at:
            while self._slow_queue:  # they cannot start, so their timeout applies again
                self._slow_queue.pop()[0].in_background = False
            for reads in self._all_ready():
                if reads.deadline_ms <= now_ms and not reads.in_background:
                    reads.fail(self._lagging_failure(self._ready_at))
        self._awaiting_index = [reads for reads in self._awaiting_index if not reads.finished]
        self._awaiting_expiry = [reads for reads in self._awaiting_expiry if not reads.finished]
        if self._slow_queue:
            self._slow_queue = deque(queued for queued in self._slow_queue if not queued[0].finished)
        self._collected = [reads for reads in self._collected if not reads.finished]
        if self._asked is not None and now_ms - self._asked.asked_ms >= self._settings.stall_ms:
            self._abandon_round()

    def fail_all(self, failure: Failure) -> None:
        """Fail every read of this node's clients."""
        for reads in (*self._waiting(), *self._all_ready()):
            reads.fail(failure)

    def fail_hopeless(self, failure: Failure, leader: NodeId | None) -> None:
        """Fail the reads that would delay a shutdown: those of clients with full output and, without a leader, all that
        wait for the state."""
        for reads in self._all_ready():
            if reads.connection.output_full:
                reads.fail(failure)
        if leader is None:
            for reads in self._waiting():
                reads.fail(failure)
