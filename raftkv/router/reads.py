"""Linearizable reads: each node answers its own clients from its own state, once the leader has said how new that must be.

A node collects its clients' reads and asks for one *read point* for all of them: the leader's commit index at a time when it still led,
which a round of heartbeats has confirmed (thesis, section 6.4). A leader asks its core; any other node asks the leader, whose own reads
and those questions share a round. When the node's state machine has applied that index, it executes the reads. What always holds:

- A read is executed only after a read point that was asked for after the read had arrived, and only at a state that has applied it. A
  connection may ask for less (`guarantees`): then the state may do that there is, or one that has applied a given entry.
- A number that names a question is never used again by this process, and another process's numbers are far away, so an answer that
  comes late meets nobody.
- A node has one question under way at a time; what comes in meanwhile shares the next one. So there are never more questions at a
  leader than there are nodes.
- A read has no effect, so a point can be asked for again (another leader, silence) until its time is over, and then it fails definitely.
- Reads of one connection are executed in their order: none begins before those before it are answered.
- What a turn of the loop spends on reads is bounded, for each client and for all together. Nothing is read for a client for whom replies
  wait already, so a pipeline may ask for more than any memory holds.
- A read's time ends when its point has been applied: from then on it waits for its own client at most, or for its turn; and for the state
  if that has gone back since, but no longer than its time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final

from msgspec import Struct

from raftkv.codec.peer_messages import ReadIndexRequest, ReadIndexResponse, ReadsRefused
from raftkv.errors import NotLeader
from raftkv.kv.command import Command
from raftkv.kv.cost_limits import TooSlowForLoop
from raftkv.kv.replies import Failure, Reply, reply_bytes
from raftkv.raft.types import Index, NodeId
from raftkv.router.connection import Connection, FastRequest
from raftkv.router.consistency import LINEARIZABLE, Freshness, Level
from raftkv.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.router.overload.limits import READ_BYTES_PER_CLIENT, READ_BYTES_PER_ITERATION

UNREACHED: Final = 1 << 63
"""An entry that no state has."""

NO_LOCAL_READ: Final[Reply] = Failure("CLUSTERDOWN", "the state of this node will not do")
"""No reply to anybody."""


class ReadRun(Struct, eq=False):
    """Consecutive reads of one connection; a slow one is on its own. `commands` are those not answered yet, `before` the reads of the
    connection before them as long as they wait. `in_background` says that the first of them is being executed in another thread. Times to live count
    from `clock_ms` (0: from the log's clock). `freshness` is what the connection asked for."""

    connection: Connection
    ticket: int
    commands: list[Command]
    deadline_ms: int
    freshness: Freshness
    before: ReadRun | None = None
    in_background: bool = False
    clock_ms: int = 0

    @property
    def least(self) -> Index:
        """The entry that the state must have in any case."""
        return max(self.freshness.index, self.connection.newest_write)

    @property
    def finished(self) -> bool:
        """Whether nobody waits for it any more."""
        return not self.commands or self.connection.closed

    @property
    def may_run(self) -> bool:
        """Whether it is the turn of the first of these reads."""
        if self.before is not None:
            if not self.before.finished:
                return False
            self.before = None
        connection = self.connection
        return not (self.in_background or connection.closed or connection.output_full) and bool(self.commands)

    def answer(self, replies: list[Reply]) -> None:
        """Hand over the replies to the first of the reads, in order."""
        connection = self.connection
        if self.commands and not connection.closed:
            ticket = self.ticket
            self.ticket += len(replies)
            self.commands = self.commands[len(replies) :]
            connection.reads_answered(ticket, replies)

    def fail(self, failure: Failure) -> None:
        """Answer everything that is left with `failure`."""
        if not self.finished:
            self.answer([failure] * len(self.commands))
            self.connection.timed_out = True


class _Round:
    """Reads that share a read point, and the questions of `others` that do: each node's newest.

    `point` is the index to be applied first, once it is known. `expiry_point` is the entry by which what was due is gone; only a leader
    waits for it, so `others` hear of committed entries only. Times to live count from `clock_ms` (0: from the log's clock). `lease`: a
    leader's lease will do for all of them.
    """

    __slots__ = ("asked_ms", "clock_ms", "expiry_point", "lease", "number", "others", "point", "reads")

    def __init__(self, number: int, reads: list[ReadRun], asked_ms: int = 0) -> None:
        self.number = number
        self.reads = reads
        self.asked_ms = asked_ms
        self.lease = all(one.freshness.level is Level.LEASE for one in reads)
        self.others: dict[NodeId, ReadIndexRequest] = {}
        self.point: Index = 0
        self.expiry_point: Index = 0
        self.clock_ms = 0


class ReadScheduler:
    """All the reads that wait at this node.

    Args:
        replica: gives read points and the machine.
        settings: the bounds.
        send: sends a frame to a node; False when it surely did not leave.
        wake: asks for another `serve` soon.
        seed: where the numbers of this process begin.
        clock_ms: what the log's clock shows here at a time, as far as this node can tell; 0: not better than the state.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        send: Callable[[NodeId, object], bool],
        wake: Callable[[], None],
        seed: int,
        clock_ms: Callable[[int], int],
    ) -> None:
        self._replica = replica
        self._settings = settings
        self._send = send
        self._wake = wake
        self._next_id = seed
        self._clock_ms = clock_ms
        self.latest: dict[Connection, ReadRun] = {}
        """The newest run of each connection, which its next run must wait for."""
        self._early: list[ReadRun] = []
        """What the state does not have the least entry for yet."""
        self._early_at: Index = -1
        """What the state had when this was looked at last."""
        self._fresh: tuple[int, Index] = (0, UNREACHED)
        """When a read point was asked for that has been applied, and which: whatever was acknowledged before is in a state that has it."""
        self._collected: list[ReadRun] = []
        self._others: dict[NodeId, ReadIndexRequest] = {}
        """The questions of other nodes that wait for the next round, by the node."""
        self._asked: _Round | None = None
        self._pointed: list[_Round] = []
        self._line: list[ReadRun] = []
        """The reads whose point has been applied, in the order of their next turns."""
        self._parked: dict[Connection, list[ReadRun]] = {}
        """Those of clients who are to read first: there may be very many, for very long, and no turn goes through them."""
        self._lined_at: Index = 0
        """What the state had then, at least. One that was wrong may have been replaced by an older one since."""
        self._waited = 0
        """How many of them, the first ones, were there in the last turn."""
        self._left_bytes = READ_BYTES_PER_ITERATION
        """What may yet be read in this turn of the loop."""
        self._spent_bytes: dict[Connection, int] = {}
        """What has been read in it for each client."""
        self._missed: Index = 0
        """The newest read point that was not applied in the time of a whole request."""
        self._resume_ms = 0
        self._pause_ms = settings.retry_ms

    # What the router asks.

    @property
    def at_rest(self) -> bool:
        """Whether nobody waits for a read, here or at another node, and the last turn has spent nothing that this one may spend again."""
        for_state = self._early or self._collected or self._others or self._asked or self._pointed
        return not (for_state or self._line or self._parked or self._spent_bytes)

    @property
    def in_flight(self) -> int:
        """Reads of this node's clients that wait."""
        return sum(len(reads.commands) for reads in (*self._waiting(), *self._lined_up()) if not reads.finished)

    def add(self, reads: ReadRun, now_ms: int) -> None:
        """Reads of a client of this node have come in."""
        if reads.freshness is LINEARIZABLE and not (reads.connection.logged_index or self._missed):
            # a read point is as new as all that the client was told is on a majority's disks
            self._collected.append(reads)
        elif reads.least > self._replica.applied_index and self._may_come(reads):
            self._early.append(reads)
        elif self._may_read_locally(reads.freshness, now_ms):
            self._line_up([reads], self._clock_ms(now_ms))
            self._execute(reads)
            if reads.finished:
                self._line.pop()
            else:
                self._wake()
        elif self._behind:
            reads.fail(self._behind_failure(self._missed))
        else:
            self._collected.append(reads)

    def _may_come(self, reads: ReadRun) -> bool:
        """Whether the state, which lacks an entry that `reads` need, will have it."""
        machine = self._replica.machine
        reads.connection.forget_lost(machine.applied_index, machine.applied_term)
        return reads.least > machine.applied_index

    def read_locally(self, connection: Connection, command: Command, now_ms: int) -> Reply:
        """What the state answers to `command` as it is; `NO_LOCAL_READ` if it will not do for `connection`, the answer takes long, or this turn
        of the loop has no time left for it."""
        replica = self._replica
        if (
            not replica.ready_to_serve
            or self._left_bytes <= 0
            or self._spent_bytes.get(connection, 0) > READ_BYTES_PER_CLIENT
        ):
            return NO_LOCAL_READ
        newest = max(connection.freshness.index, connection.newest_write)
        if newest > replica.applied_index or not self._may_read_locally(connection.freshness, now_ms):
            return NO_LOCAL_READ
        before = replica.machine.read_bytes
        try:
            return replica.machine.read(command, self._clock_ms(now_ms))
        except TooSlowForLoop:
            return NO_LOCAL_READ
        finally:
            self._spend(connection, replica.machine.read_bytes - before)

    def _spend(self, connection: Connection, read_bytes: int) -> None:
        """So much of this turn of the loop has been spent on a client."""
        self._left_bytes -= read_bytes
        self._spent_bytes[connection] = self._spent_bytes.get(connection, 0) + read_bytes

    def _may_read_locally(self, freshness: Freshness, now_ms: int) -> bool:
        """Whether the state as it is will do."""
        match freshness.level:
            case Level.LINEARIZABLE | Level.LEASE:
                return False
            case Level.BOUNDED:
                asked_ms, point = self._fresh
                return point <= self._replica.applied_index and now_ms - asked_ms <= freshness.ms
            case _:
                return True

    def _waiting(self) -> Iterator[ReadRun]:
        """What waits for the state."""
        yield from self._early
        yield from self._collected
        for round_ in (*self._pointed, *([self._asked] if self._asked else [])):
            yield from round_.reads

    def _lined_up(self) -> Iterator[ReadRun]:
        """What waits for its client, or for its turn."""
        return chain(*self._parked.values(), self._line)

    # Asking for a read point.

    def may_ask(self, now_ms: int) -> bool:
        """Whether something waits for a read point that can be asked for now: no question is under way, and no pause."""
        return bool(self._collected or self._others) and self._asked is None and now_ms >= self._resume_ms

    def ask_core(self, expiry_point: Index, clock_ms: int, now_ms: int) -> None:
        """Ask this node, which leads. `expiry_point` and `clock_ms` are of now: see `_Round`."""
        round_ = self._round(now_ms)
        try:
            self._replica.read_index(
                round_.number, lease=round_.lease and all(want.lease for want in self._others.values())
            )
        except NotLeader:
            return
        round_.expiry_point, round_.clock_ms = expiry_point, clock_ms
        round_.others, self._others = self._others, {}
        self._under_way(round_)

    def ask_leader(self, leader: NodeId, now_ms: int) -> None:
        """Ask the node that leads."""
        round_ = self._round(now_ms)
        if self._send(leader, ReadIndexRequest(round_.number, round_.lease)):
            self._under_way(round_)
        else:
            self._hold(now_ms)

    def _round(self, now_ms: int) -> _Round:
        return _Round(self._number(), self._collected, now_ms)

    def _under_way(self, round_: _Round) -> None:
        self._asked = round_
        self._collected = []

    def _number(self) -> int:
        self._next_id += 1
        return self._next_id

    def read_index_confirmed(self, number: int, index: Index, clock_ms: int | None = None) -> None:
        """The answer to question `number`; another node also says what its clock showed."""
        round_ = self._asked
        if round_ is None or round_.number != number:
            return
        self._asked = None
        self._pause_ms = self._settings.retry_ms
        round_.point = index
        if clock_ms is not None:
            round_.clock_ms = clock_ms
        self._pointed.append(round_)

    def refused(self, number: int, now_ms: int) -> None:
        """The node that was asked does not lead: ask again after a pause."""
        if self._asked is not None and self._asked.number == number:
            self._give_up_question()
            self._hold(now_ms)

    def ask_again(self) -> None:
        """Another leader, or another connection to it: what was asked may be lost, and is asked again, now."""
        self._give_up_question()
        self._resume_ms = 0
        self._pause_ms = self._settings.retry_ms

    def _give_up_question(self) -> None:
        """The question under way will not be answered; what waits for it shares the next one."""
        round_, self._asked = self._asked, None
        if round_ is not None:
            self._collected[:0] = round_.reads
            self._others = round_.others | self._others

    def _hold(self, now_ms: int) -> None:
        self._resume_ms = now_ms + self._pause_ms
        self._pause_ms = min(2 * self._pause_ms, self._settings.max_retry_ms)

    # Questions of other nodes.

    def asked_by(self, node: NodeId, want: ReadIndexRequest) -> None:
        """`node` asks this node, which leads, for a read point. What it asked before, it has given up."""
        self._others[node] = want

    def lose_lead(self) -> None:
        """Leadership is over or in another term: rounds that were not confirmed are void. A point that was confirmed stays good."""
        self._give_up_question()
        others, self._others = self._others, {}
        for node, want in others.items():
            self._send(node, ReadsRefused(want.id, "not the leader any more"))
        for round_ in self._pointed:
            round_.expiry_point = 0

    def size_of(self, command: Command) -> int:
        """About how many bytes the reply to `command`, a quick read, would have now."""
        try:
            return reply_bytes(self._replica.machine.read(command))
        except TooSlowForLoop:
            return READ_BYTES_PER_ITERATION

    # Executing.

    def serve(self, now_ms: int) -> None:
        """Tell other nodes their read points, and execute reads whose point has been applied."""
        self._left_bytes = READ_BYTES_PER_ITERATION
        self._spent_bytes.clear()
        if not self._replica.ready_to_serve:
            return
        if self._early and self._replica.applied_index != self._early_at:
            self._early_at = self._replica.applied_index
            early, self._early = self._early, []
            for reads in early:
                self.add(reads, now_ms)
        if self._pointed:
            self._look_at_points()
        if self._parked:
            self._unpark()
        if self._line and self._replica.applied_index >= self._lined_at:
            self._take_turns()

    def _unpark(self) -> None:
        """The reads of clients who have read, or are gone, come behind those that have waited in line."""
        for connection in [
            connection for connection in self._parked if connection.closed or not connection.output_full
        ]:
            parked = self._parked.pop(connection)
            self._line[self._waited : self._waited] = parked
            self._waited += len(parked)

    def _look_at_points(self) -> None:
        applied = self._replica.applied_index
        for round_ in self._pointed:
            if round_.expiry_point > applied:
                continue
            for node, want in round_.others.items():
                point = max(round_.point, round_.expiry_point)
                self._send(node, ReadIndexResponse(want.id, point, round_.clock_ms))
                self._replica.notify_commit(node, point)
            round_.others = {}
            if round_.point <= applied:
                if not round_.lease:
                    self._fresh = max(self._fresh, (round_.asked_ms, round_.point))
                if round_.reads:  # not for another node alone: what this one reads may be of an older state by then
                    self._line_up(round_.reads, round_.clock_ms)
                    round_.reads = []
        self._pointed = [round_ for round_ in self._pointed if round_.reads or round_.others]

    def _line_up(self, several: list[ReadRun], clock_ms: int) -> None:
        for reads in several:
            reads.clock_ms = clock_ms
        self._lined_at = max(self._lined_at, self._replica.applied_index)
        self._line += several

    def _take_turns(self) -> None:
        """Execute what is in line, as far as a turn of the loop has time; who got nothing of it is first in the next. What has come since
        the last turn goes before the others, but leaves them half of the time: so a short read does not wait for many long ones. How
        long a read is shows only afterwards, so of those that have come it is their turn first whose clients read little last time."""
        new = self._line[self._waited :]
        if self._waited:
            new.sort(key=lambda reads: reads.connection.read_bytes)
        begun = self._execute_some(new, READ_BYTES_PER_ITERATION // 2)
        line = self._line[: self._waited] + new[begun:]
        served = self._execute_some(line, 0)
        self._line = []
        for reads in line[served:] + new[:begun] + line[:served]:
            if reads.commands and not reads.connection.closed:
                (self._parked.setdefault(reads.connection, []) if reads.connection.output_full else self._line).append(
                    reads
                )
        self._waited = len(self._line)
        if any(reads.may_run for reads in self._line):
            self._wake()

    def _execute_some(self, line: list[ReadRun], least_bytes: int) -> int:
        """Execute `line` until no more than `least_bytes` may be read in this turn; how many of it had theirs."""
        for served, reads in enumerate(line):
            if self._left_bytes <= least_bytes:
                return served
            connection = reads.connection
            if connection.fast_request is None or connection.output_full or reads.in_background or not reads.commands:
                self._execute(reads)
            else:
                self._execute_lone(reads, connection, connection.fast_request)
        return len(line)

    def _execute_lone(self, reads: ReadRun, connection: Connection, fast_request: FastRequest) -> None:
        """As `_execute`, for the only request of a client (lone.py): he is there, nothing is before it, and nothing else was read for
        him in this turn."""
        machine = self._replica.machine
        before = machine.read_bytes
        try:
            connection.fast_request_answered(fast_request, machine.read(reads.commands[0], reads.clock_ms))
            reads.commands = []
        except TooSlowForLoop:
            self._execute_slow(reads)
        self._spent_bytes[connection] = connection.read_bytes = read_bytes = machine.read_bytes - before
        self._left_bytes -= read_bytes

    def _execute(self, reads: ReadRun) -> None:
        """Answer as many of `reads` as this turn of the loop has time for, if it is their turn."""
        connection = reads.connection
        spent_bytes = self._spent_bytes.get(connection, 0)
        if not reads.may_run or spent_bytes > READ_BYTES_PER_CLIENT or self._left_bytes <= 0:
            return
        machine = self._replica.machine
        before = machine.read_bytes
        replies = (
            []
            if reads.commands[0].slow
            else self._read(reads.commands, reads.clock_ms, before + READ_BYTES_PER_CLIENT - spent_bytes)
        )
        read_bytes = machine.read_bytes - before
        self._left_bytes -= read_bytes
        self._spent_bytes[connection] = connection.read_bytes = spent_bytes + read_bytes
        if replies:
            reads.answer(replies)
        else:
            self._execute_slow(reads)

    def _execute_slow(self, reads: ReadRun) -> None:
        def done(reply: Reply) -> None:
            reads.in_background = False
            reads.answer([reply])
            self._wake()

        reads.in_background = True
        self._replica.read_in_background(reads.commands[0], done)

    def _read(self, commands: Sequence[Command], clock_ms: int, most_bytes: int) -> list[Reply]:
        """The replies to commands until the machine has read more than `most_bytes`, at least to one; none when the first takes so long
        that it is for another thread."""
        machine = self._replica.machine
        read = machine.read
        replies: list[Reply] = []
        for command in commands:
            try:
                replies.append(read(command, clock_ms))
            except TooSlowForLoop:
                break
            if machine.read_bytes > most_bytes:
                break
        return replies

    # Time.

    @property
    def _behind(self) -> bool:
        """Whether the state lacks what reads have waited for in vain. Then none need wait for it: they are refused at once."""
        return self._replica.applied_index < self._missed

    def _behind_failure(self, point: Index) -> Failure:
        applied = self._replica.applied_index
        return Failure(
            "CLUSTERDOWN", f"this node is behind: it has applied entry {applied} and needs {point}; ask another node"
        )

    def tick(self, now_ms: int, late: Failure) -> None:
        """Fail what has waited too long, with `late` or because the state is behind, and ask again what met silence."""
        applied = self._replica.applied_index
        for round_ in self._pointed:
            if round_.point <= applied:
                continue
            if now_ms - round_.asked_ms >= self._settings.timeout_ms:
                self._missed = max(self._missed, round_.point)
            for reads in round_.reads:
                if self._behind or reads.deadline_ms <= now_ms:
                    reads.fail(self._behind_failure(round_.point))
        for reads in self._waiting():
            if reads.deadline_ms <= now_ms:
                reads.fail(late)
        if applied < self._lined_at:
            for reads in self._lined_up():
                if reads.deadline_ms <= now_ms and not reads.in_background:
                    reads.fail(self._behind_failure(self._lined_at))
        self._early = [reads for reads in self._early if not reads.finished]
        self._collected = [reads for reads in self._collected if not reads.finished]
        if self._asked is not None and now_ms - self._asked.asked_ms >= self._settings.stall_ms:
            self._give_up_question()

    def fail_all(self, failure: Failure) -> None:
        """Answer every read of this node's clients with `failure`."""
        for reads in (*self._waiting(), *self._lined_up()):
            reads.fail(failure)

    def fail_hopeless(self, failure: Failure, leader: NodeId | None) -> None:
        """Answer with `failure` what is not read because its client does not take the replies before it; and without a `leader`, what waits
        for the state that one would name."""
        for reads in self._lined_up():
            if reads.connection.output_full:
                reads.fail(failure)
        if leader is None:
            for reads in self._waiting():
                reads.fail(failure)
