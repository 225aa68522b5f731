"""The writes of this node's clients, from their arrival to their answer: the session that makes a retry apply once.

A write waits in the queue until it can leave. Then consecutive ones are *sealed* into a `SessionBatch`: only there do they get their
sequence numbers, and from there they may happen. What always holds:

- Every number from 1 to the last one given out belongs to exactly one command of the session, for ever. Groups are sealed and
  leave in the order of their numbers, and are sent again unchanged.
- A command in the queue has no number and never left this node, so it can be dropped with a definite answer. A group that could not
  leave is unsealed at once.
- A sealed group stays in the window until the state machine has answered it, also when its clients were told UNCERTAIN or are gone:
  later numbers cannot apply without it.
- A command that the state machine deferred returns to the queue, and gets a new number (resubmission.py).

Bulk writes may have to wait before they come into the queue (bulk.py).

How a group leaves (proposed here, or forwarded to the leader) is not known here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import islice, takewhile
from typing import Final

import msgspec

from raftkv.errors import InvariantBroken
from raftkv.kv.batch import SessionBatch
from raftkv.kv.command import Command
from raftkv.kv.commands.table import decode_logged, encode_commands
from raftkv.kv.deferral import count_applied, is_unconditional
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.kv.state_machine import SessionBatchReplies
from raftkv.raft.types import Index, Term
from raftkv.router.interfaces import MachineInterface, RouterSettings
from raftkv.router.overload.admission_queue import QueuedWrite
from raftkv.router.overload.large_writes import WriteAdmission
from raftkv.router.overload.limits import COMMAND_COST
from raftkv.router.write_run import WriteRun
from raftkv.router.writes.ack_levels import NOTHING, AckedByLeader
from raftkv.router.writes.resubmission import Resubmission

LATE = Failure("UNCERTAIN", "the time for this request is over and its outcome is not known; it may still happen")
LOST = Failure("UNCERTAIN", "the outcome of this request was lost with its session; it may have happened")

_SLOW_BYTES_PER_MS: Final = 64
"""The slowest replication, about 0.5 Mbit/s, that is not taken for a stall."""


class PendingBatch:
    """A group of the window, and who waits for its replies."""

    __slots__ = (
        "commands",
        "deadline_ms",
        "first_sent_ms",
        "group",
        "logged",
        "on_disk",
        "runs",
        "sent_ms",
        "size",
        "sizes",
        "transmissions",
        "undeferrable",
    )

    def __init__(
        self, group: SessionBatch, runs: list[WriteRun], commands: list[Command], sizes: list[int], size: int
    ) -> None:
        self.group = group
        self.runs = runs
        self.commands = commands
        self.sizes = sizes
        self.size = size
        self.deadline_ms: int | None = min([run.deadline_ms for run in runs])
        self.logged = False
        """Whether a client was told that the leader has some of it."""
        self.on_disk: tuple[Index, Term] | None = None
        """The index and term up to which this node, as leader, has synced a log that holds the group."""
        self.undeferrable: int | None = None
        """How many of its first commands cannot be deferred, unless an earlier group's are; None until somebody asks."""
        self.first_sent_ms = 0
        self.sent_ms = 0
        self.transmissions = 0

    def answer(self, replies: list[Reply], index: Index) -> None:
        """Hand each client its part of `replies`, which the entry `index` brought, or one before it."""
        runs = self.runs
        if len(runs) == 1:
            runs[0].answer(replies, index)
            return
        start = 0
        for run in runs:
            end = start + run.count
            run.answer(replies[start:end], index)
            start = end

    def count_undeferrable(self) -> int:
        """See `undeferrable`."""
        if self.undeferrable is None:
            if all(type(run.target) is AckedByLeader for run in self.runs):
                self.undeferrable = self.group.count
            else:
                self.undeferrable = sum(1 for _ in takewhile(is_unconditional, decode_logged(self.group.commands)))
        return self.undeferrable

    def keep_first(self, count: int) -> list[WriteRun]:
        """Keep the runs of the first `count` commands, and return the others."""
        runs, self.runs = deque(self.runs), []
        while count:
            self.runs.append(runs.popleft() if runs[0].count <= count else runs[0].split(count))
            count -= self.runs[-1].count
        return list(runs)

    def blank_acknowledged(self) -> None:
        """What only an earlier leader was asked to have is not asked for again, for its client may have written the same anew since. If it
        did not get into the log, it is lost. Nothing takes the place of it, under the same numbers."""
        commands: list[Command] = list(decode_logged(self.group.commands))
        start = 0
        for run in self.runs:
            if run.logged:
                commands[start : start + run.count] = [NOTHING] * run.count
            start += run.count
        self.group = msgspec.structs.replace(self.group, commands=encode_commands(commands))
        self.logged = False

    def answer_all(self, failure: Failure) -> None:
        """Tell every client that still waits the same."""
        for run in self.runs:
            run.fail(failure)

    def expire(self, now_ms: int) -> None:
        """Tell the clients whose time is over that the outcome is not known."""
        later: int | None = None
        for run in self.runs:
            if run.target is None:
                continue
            if run.deadline_ms <= now_ms:
                run.fail(LATE)
            elif later is None or run.deadline_ms < later:
                later = run.deadline_ms
        self.deadline_ms = later


class WriteSession:
    """The queue, the session and its window.

    Args:
        settings: the bounds.
        session: the first session, 16 random bytes.
        new_session: draws another.
        bulk: where bulk writes wait.
    """

    def __init__(
        self, settings: RouterSettings, session: bytes, new_session: Callable[[], bytes], admission: WriteAdmission
    ) -> None:
        self._settings = settings
        self._new_session = new_session
        self.session = session
        self._next_sequence = 1
        self._used_ms = 0
        self._answered_ms = 0
        self._admission = admission
        self._commands: list[Command] = []
        self._sizes: list[int] = []
        self._runs: deque[WriteRun] = deque()
        self._queued_bytes = 0
        self._queue_deadline_ms: int | None = None
        self._window: deque[PendingBatch] = deque()
        self._next = 0
        """The first group of the window that has to be sent (again); everything before it is on its way."""
        self._resume_ms = 0
        self._pause_ms = settings.retry_ms
        self._some_closed = False
        self._has_new_writes = False
        self._early_acks = False
        """Whether somebody may be waiting for the leader's disk only."""
        self._last_runs = 0
        self._resubmission = Resubmission(settings.group_commands)

    # What the router asks.

    @property
    def waiting(self) -> bool:
        """Whether something has to be sent."""
        return self._next < len(self._window) or bool(self._commands or self._admission.commands)

    @property
    def awaits_log(self) -> bool:
        """Whether something has to be sent, or is answered as soon as it is on this node's disk."""
        return self.waiting or self._early_acks

    @property
    def has_concurrent_writers(self) -> bool:
        """Whether writes have been coming in several runs at a time, as from several clients, and do not fill a group yet."""
        return (len(self._runs) > 1 or self._last_runs > 1) and len(self._commands) < self._settings.group_commands

    @property
    def queued(self) -> int:
        """Commands without a sequence number."""
        return len(self._commands) + self._admission.commands

    @property
    def in_flight(self) -> int:
        """Commands with a sequence number and without an answer."""
        return sum(batch.group.count for batch in self._window)

    @property
    def awaited(self) -> bool:
        """Whether the time of any of these is not over. Later nobody waits for them: their clients have been told UNCERTAIN."""
        return any(batch.deadline_ms is not None for batch in self._window)

    def unanswered(self) -> tuple[int, int]:
        """Return the number and bytes of the admitted writes that clients are waiting for."""
        commands, size = len(self._commands), self._queued_bytes
        for batch in self._window:
            if batch.deadline_ms is not None:
                commands += batch.group.count
                size += batch.size
        return commands, size

    @property
    def ahead(self) -> int:
        """Groups that are on their way."""
        return self._next

    def paused(self, now_ms: int) -> bool:
        """Whether a refusal or a loss is to be waited out."""
        return now_ms < self._resume_ms

    # Queueing.

    def add(self, connection_id: int, run: WriteRun, commands: list[Command], sizes: list[int]) -> None:
        """Queue `run`, the consecutive writes `commands` of a connection, which have `sizes` bytes."""
        if type(run.target) is AckedByLeader:
            self._early_acks = True
        run.sender = connection_id
        size = sum(sizes)
        write = QueuedWrite(connection_id, run, commands, sizes, size, size + COMMAND_COST * len(commands))
        if not self._admission.holds_back(write):
            self._enqueue(write)

    def _enqueue(self, write: QueuedWrite) -> None:
        self.add_runs([write.run], write.commands, write.sizes, write.size, write.run.deadline_ms)

    def add_runs(
        self, runs: list[WriteRun], commands: list[Command], sizes: list[int], size: int, deadline_ms: int
    ) -> None:
        """Queue `runs`, of which `commands` are and which have the same deadline."""
        self._has_new_writes = True
        self._runs += runs
        self._commands += commands
        self._sizes += sizes
        self._queued_bytes += size
        if self._queue_deadline_ms is None or deadline_ms < self._queue_deadline_ms:
            self._queue_deadline_ms = deadline_ms

    def take_new_writes_flag(self) -> bool:
        """Whether writes have come since this was asked last."""
        news, self._has_new_writes = self._has_new_writes, False
        return news

    def client_gone(self) -> None:
        """A client disconnected: its queued writes are dropped before the next group is sealed."""
        self._some_closed = True
        self._admission.client_gone()

    def fail_queued(self, failure: Failure) -> None:
        """Answer everything that never left with `failure`, which must be definite."""
        self._prune(lambda run: failure)
        self._admission.prune(lambda run: failure)

    def _prune(self, check: Callable[[WriteRun], Failure | None]) -> None:
        """Keep the runs of the queue for which `check` is None; answer the others with it; forget those of clients that left."""
        commands: list[Command] = []
        sizes: list[int] = []
        runs: deque[WriteRun] = deque()
        deadline_ms: int | None = None
        start = 0
        for run in self._runs:
            end = start + run.count
            if run.survives(check):
                commands += self._commands[start:end]
                sizes += self._sizes[start:end]
                runs.append(run)
                deadline_ms = run.deadline_ms if deadline_ms is None else min(deadline_ms, run.deadline_ms)
            start = end
        self._commands, self._sizes, self._runs = commands, sizes, runs
        self._queued_bytes = sum(sizes)
        self._queue_deadline_ms = deadline_ms
        self._some_closed = False

    # Sending.

    def take(self, now_ms: int) -> PendingBatch | None:
        """The next group to send: one of the window that has to be sent again, else a new one. None when there is nothing.

        The caller says what became of it: `transmitted` or `put_back`.
        """
        if self._window and self._window[0].transmissions and self._too_old(now_ms):
            self._abandon()
        if self._next < len(self._window):
            batch = self._window[self._next]
        else:
            if self._some_closed:
                self._prune(lambda run: None)
            if self._admission.commands:
                for write in self._admission.admit_queued(now_ms):
                    self._enqueue(write)
            if not self._commands or len(self._window) >= self._settings.window_groups:
                return None
            if self._resubmission.active:
                if self._window:
                    return None
                self._resubmission.reorder(self._runs, self._commands, self._sizes)
            batch = self._make_batch(now_ms)
            self._window.append(batch)
        self._next += 1
        return batch

    def put_back(self, batch: PendingBatch) -> None:
        """`batch`, the last one taken, did not leave this node."""
        self._next -= 1
        if self._window[self._next] is not batch:
            raise InvariantBroken(f"group {batch.group.first} of the session was put back out of order")
        if batch.transmissions == 0:
            self._window.pop()
            self._next_sequence = batch.group.first
            self._commands[:0] = batch.commands
            self._sizes[:0] = batch.sizes
            self._runs.extendleft(reversed(batch.runs))
            self._queued_bytes += batch.size
            for run in batch.runs:
                if self._queue_deadline_ms is None or run.deadline_ms < self._queue_deadline_ms:
                    self._queue_deadline_ms = run.deadline_ms

    def transmitted(self, batch: PendingBatch, now_ms: int) -> None:
        """`batch` may have left this node: from here on it may happen."""
        if batch.transmissions == 0:
            batch.first_sent_ms = now_ms
            batch.commands = []
            batch.sizes = []
        batch.transmissions += 1
        batch.sent_ms = self._used_ms = now_ms

    def _make_batch(self, now_ms: int) -> PendingBatch:
        settings = self._settings
        if not self._window and self._next_sequence > 1 and now_ms - self._used_ms > settings.session_renewal_ms:
            self._begin_session()
        count, size = len(self._commands), self._queued_bytes
        if count > self._resubmission.max_commands or size > settings.group_bytes:
            count, size = self._batch_extent()
        encoded = encode_commands(self._commands[:count])
        while len(encoded) > settings.max_entry_bytes and count > 1:  # many short arguments take more than they have
            count //= 2
            encoded, size = encode_commands(self._commands[:count]), sum(self._sizes[:count])
        commands, sizes = self._commands[:count], self._sizes[:count]
        del self._commands[:count], self._sizes[:count]
        self._queued_bytes -= size
        first = self._next_sequence
        floor = (self._window[0].group.first if self._window else first) - 1
        group = SessionBatch(0, self.session, first, floor, count, encoded)
        self._next_sequence = first + count
        runs = self._take_runs(count)
        self._last_runs = len(runs)
        return PendingBatch(group, runs, commands, sizes, size)

    def _batch_extent(self) -> tuple[int, int]:
        """How many commands, of how many bytes together, the next group holds: at least one."""
        size = 0
        limit = self._settings.group_bytes
        for count, one in enumerate(self._sizes[: self._resubmission.max_commands]):
            if size + one > limit and count:
                return count, size
            size += one
        return min(len(self._sizes), self._resubmission.max_commands), size

    def _take_runs(self, count: int) -> list[WriteRun]:
        taken: list[WriteRun] = []
        if not self._commands:  # so these are all of them
            taken += self._runs
            self._runs.clear()
            self._queue_deadline_ms = None
            return taken
        while count:
            run = self._runs[0]
            if run.count <= count:
                taken.append(self._runs.popleft())
                count -= run.count
            else:
                taken.append(run.split(count))
                count = 0
        if not self._runs:
            self._queue_deadline_ms = None
        return taken

    # Trouble.

    def resend(self) -> None:
        """Everything unanswered has to be sent again, now: another leader, or another connection to it."""
        for batch in self._window:
            batch.on_disk = None
            if batch.logged:
                batch.blank_acknowledged()
        self._admission.leader_changed()
        self._next = 0
        self._resume_ms = 0
        self._pause_ms = self._settings.retry_ms

    def hold(self, now_ms: int) -> None:
        """Send nothing for a while; longer each time in a row."""
        if now_ms >= self._resume_ms:
            self._resume_ms = now_ms + self._pause_ms
            self._pause_ms = min(2 * self._pause_ms, self._settings.max_retry_ms)

    def refused(self, session: bytes, first: int, now_ms: int) -> None:
        """The leader did not take the group that begins with `first`: it and what follows have to be sent again."""
        if session != self.session:
            return
        for position, batch in enumerate(self._window):
            if batch.group.first == first:
                self._next = min(self._next, position)
                self.hold(now_ms)
                return

    def logged(self, index: Index, term: Term) -> None:
        """This node leads in `term`, and all that is on its way is on its own disk, up to the entry `index`: answer those to whom that is
        enough. The groups stay in the window until they have been applied."""
        if not self._early_acks:
            return
        for batch in islice(self._window, self._next):
            batch.on_disk = index, term
        self._acknowledge_on_disk()
        self._early_acks = self.waiting

    def _acknowledge_on_disk(self) -> None:
        """Acknowledge `RAFTKV.ACK leader` writes. One that follows a command which may be deferred could be deferred with it, and so waits
        until that command is applied."""
        for batch in self._window:
            if batch.on_disk is None:
                return
            left = batch.count_undeferrable()
            for run in batch.runs:
                left -= run.count
                if left >= 0 and type(run.target) is AckedByLeader:
                    run.target.is_logged(*batch.on_disk)
                    run.answer([OK] * run.count, 0)
                    run.logged = batch.logged = True
            if left < 0:
                return

    def check_stall(self, now_ms: int) -> None:
        """Send everything again when nothing has been answered for `stall_ms` plus the time that it would take on a slow link.

        A live connection loses nothing, and a broken connection or a new leader causes a resend at once. So this only covers a refusal
        that the leader could not send, and can afford to wait.
        """
        if not self._next:
            return
        overdue_ms = now_ms - max(self._window[0].sent_ms, self._answered_ms) - self._settings.stall_ms
        if (
            overdue_ms >= 0
            and overdue_ms
            >= sum(len(one.group.commands) for one in islice(self._window, self._next)) // _SLOW_BYTES_PER_MS
        ):
            self._next = 0

    def expire(self, now_ms: int, unsent: Failure) -> None:
        """Answer what has waited too long: `unsent`, which is definite, for what never left; UNCERTAIN for the rest."""
        for batch in self._window:
            if batch.deadline_ms is not None and batch.deadline_ms <= now_ms:
                batch.expire(now_ms)
        if self._window and self._too_old(now_ms):
            self._abandon()
        if self._some_closed or (self._queue_deadline_ms is not None and self._queue_deadline_ms <= now_ms):
            self._prune(lambda run: unsent if run.deadline_ms <= now_ms else None)
        self._admission.expire(now_ms, unsent)

    # Answers.

    def answered(self, replies: SessionBatchReplies, index: Index, now_ms: int) -> None:
        """The state machine has come to a group of this session, in the entry `index`."""
        if not self._window or replies.session != self.session or replies.first < self._window[0].group.first:
            return
        if replies.problem is not None:
            self._rejected(replies, now_ms)
            return
        while self._window and self._window[0].group.first < replies.first:
            self._pop().answer_all(LOST)
            self._expect_deferrals()
        if not self._window or self._window[0].group.first != replies.first:
            return
        given, expected = len(replies.replies), self._window[0].group.count
        if given != expected:
            raise InvariantBroken(
                f"the machine answered {given} of the {expected} commands from number {replies.first} on"
            )
        self._answer(self._pop(), replies.replies, index, now_ms)
        self._used_ms = self._answered_ms = now_ms
        self._pause_ms = self._settings.retry_ms

    def _answer(self, batch: PendingBatch, replies: list[Reply], index: Index, now_ms: int) -> None:
        """Hand out the replies to `batch`, which has left the window, and queue its deferred commands again."""
        applied = count_applied(replies)
        if applied < len(replies):
            self._requeue(batch, applied, now_ms)
            replies = replies[:applied]
        elif self._resubmission.active:
            self._resubmission.fitted()
        batch.answer(replies, index)
        if self._window and self._window[0].on_disk is not None:
            self._acknowledge_on_disk()

    def _requeue(self, batch: PendingBatch, applied: int, now_ms: int) -> None:
        """Return all but the first `applied` commands of `batch` to the queue. The cluster is making progress, so every queued write gets
        its full time again."""
        self._expect_deferrals()
        returned = batch.keep_first(applied)
        commands = decode_logged(batch.group.commands)[applied:]
        sizes = [len(encode_commands([command])) for command in commands]
        runs = list(self._runs)
        place = self._resubmission.deferred(batch.runs, returned, runs)
        start = sum(run.count for run in runs[:place])
        self._commands[start:start] = commands
        self._sizes[start:start] = sizes
        self._runs = deque(runs[:place] + returned + runs[place:])

        def extend(run: WriteRun) -> None:
            run.deadline_ms = max(run.deadline_ms, now_ms + self._settings.timeout_ms)

        self._prune(extend)
        self._admission.prune(extend)
        self._has_new_writes = True

    def _expect_deferrals(self) -> None:
        """A command before the window was deferred, or may have been: then the whole window will be."""
        for batch in self._window:
            batch.undeferrable = 0

    def _rejected(self, replies: SessionBatchReplies, now_ms: int) -> None:
        """The machine has not seen what comes before the group: that is sent again if it is here, else the session is lost."""
        lowest = self._window[0].group.first
        if (replies.problem == "gap" and lowest < replies.first) or (
            replies.problem == "unknown_session" and lowest == 1
        ):
            self._next = 0
            self.hold(now_ms)
        else:
            self._abandon()

    def _too_old(self, now_ms: int) -> bool:
        """Whether the machine might have forgotten the session since the lowest group first left: then it must not be sent again,
        for if it opens the session it would apply twice."""
        return now_ms - self._window[0].first_sent_ms > self._settings.session_renewal_ms

    def _pop(self) -> PendingBatch:
        self._next = max(self._next - 1, 0)
        return self._window.popleft()

    def _abandon(self) -> None:
        """The session cannot go on. What was in flight may have happened."""
        while self._window:
            self._pop().answer_all(LOST)
        self._begin_session()

    def _begin_session(self) -> None:
        self.session = self._new_session()
        self._next_sequence = 1

    def snapshot_installed(self, machine: MachineInterface, now_ms: int) -> None:
        """A snapshot took the place of the state, and entries were skipped: look up what became of the window.

        What the session says was applied is answered with the replies that it keeps; the rest is sent again. A session that the
        state does not know was either not opened yet, or (only if it is old) forgotten with everything that it knew.
        """
        self._next = 0
        last = machine.session_last(self.session)
        if last is None:
            if self._window and (self._window[0].group.first > 1 or self._too_old(now_ms)):
                self._abandon()
            return
        while self._window and self._window[0].group.first + self._window[0].group.count - 1 <= last:
            batch = self._pop()
            replies = machine.stored_replies(self.session, batch.group.first, batch.group.count)
            if replies is None or len(replies) != batch.group.count:
                batch.answer_all(LOST)
                self._expect_deferrals()
            else:
                self._answer(batch, replies, machine.applied_index, now_ms)
