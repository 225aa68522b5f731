"""Admission control for large writes (long values and long pipelines): they wait before the log, not in it.

The log is first come, first served, and an entry cannot be withdrawn. If every write were admitted on arrival, small
writes would wait for the large ones, and under overload each write would complete only after its client had timed out.
So writes that cost more than `large_write_cost` pass an `AdmissionQueue`.

A pipeline can be split into short entries, but a single *huge* command (`huge_bytes`) cannot, and it delays every other
request while it is replicated. So huge writes pass a second queue first. That queue pauses after a huge write during
which other clients made requests.

Invariants:

- A small write waits here only if its connection has queued writes, so each connection keeps its order.
- Time is shared as in round robin: each local connection that writes huge values gets one share, and so does each
  client that made another request meanwhile, up to `OTHERS_COUNTED`. Without other clients there is no pause. Of other
  nodes' clients only the writes are visible, and each session batch counts as one client.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import chain

from raftkv.kv.replies import Failure
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.admission_queue import AdmissionQueue
from raftkv.node.router.overload.departures import ABANDONED, Departures
from raftkv.node.router.overload.limits import COMMAND_COST, OTHERS_COUNTED
from raftkv.node.router.overload.write_order import QueuedWrite
from raftkv.node.router.write_run import WriteRun


class WriteAdmission:
    """The two admission queues of a node.

    Args:
        settings: the limits.
        departures: knows which clients have left.
        wake_in: schedules a call of `admit_queued` after the given number of milliseconds.
    """

    def __init__(self, settings: RouterSettings, departures: Departures, wake_in: Callable[[int], None]) -> None:
        self._settings = settings
        self._wake_in = wake_in
        self._departures = departures
        self._huge = AdmissionQueue(settings, departures, lambda write: True)
        # A huge write occupies the first queue's window while it waits in the second.
        self._large = AdmissionQueue(settings, departures, lambda write: not self._is_huge(write))
        self._paused_until_ms = 0
        self._timed_since_ms = 0
        self._timed_sender = 0
        self._others: set[Hashable] = set()  # clients that have made requests since `_timed_since_ms`
        self.timed: WriteRun | None = None
        """The huge write in flight whose duration is being measured."""
        self.commands = 0
        """The number of queued commands."""

    @property
    def large_backlog(self) -> tuple[int, int]:
        """The commands and bytes that a new large write would wait for. It overtakes queued huge writes."""
        return self._large.commands, self._large.size

    def sheds(self, sender: int, size: int, deadline_ms: int) -> bool:
        """Return whether one command of `size` bytes must be rejected on arrival, and if so record the rejection."""
        cost = size + COMMAND_COST
        if not self.commands or cost <= self._settings.large_write_cost:
            return False
        queue = self._huge if size >= self._settings.huge_bytes or self._huge.holds(sender) else self._large
        return queue.sheds(sender, cost, deadline_ms)

    def holds_back(self, write: QueuedWrite) -> bool:
        """Return False if `write` is admitted now. Otherwise it has been queued or rejected."""
        sender, run, departures = write.sender, write.run, self._departures
        is_first = not (self.commands and self._holds(sender))
        if is_first and write.cost <= self._settings.large_write_cost and sender not in departures.dropped:
            return False
        now_ms = run.deadline_ms - run.extra_ms - self._settings.timeout_ms
        departures.queued(sender, now_ms, is_first=is_first)
        if departures.drops(sender):
            run.fail(ABANDONED)
        elif self._is_huge(write) or self._huge.holds(sender):
            self._others.discard(sender)
            self._huge.enqueue(write)
        elif self._admit_or_enqueue(write):
            self._admitted(sender, now_ms)
            return False
        self._recount()
        return True

    def admit_queued(self, now_ms: int) -> Iterator[QueuedWrite]:
        """Yield the queued writes that may enter the log now."""
        paused = now_ms < self._paused_until_ms
        huge = () if paused else filter(self._admit_or_enqueue, self._huge.admit_queued(now_ms))
        for write in chain(huge, self._large.admit_queued(now_ms)):
            if self.timed is None and self._is_huge(write):
                self.timed, self._timed_sender, self._timed_since_ms = write.run, write.sender, now_ms
                self._others.clear()
            self._admitted(write.sender, now_ms)
            yield write
        self._recount()

    def tick(self, now_ms: int) -> None:
        """Drop the queued writes that their clients have abandoned."""
        if self._departures.tick(now_ms, self._holds):
            self.prune(lambda run: ABANDONED if run.sender in self._departures.dropped else None)

    def note_requests(self, connections: Iterable[int]) -> None:
        """Record that these connections have made requests. Only needed while `timed` is set."""
        if self.timed is not None and (self.timed.awaited or self.timed.logged):
            self._note_others(sender for sender in connections if sender != self._timed_sender)
        else:  # it failed or was dropped
            self.timed = None

    def applied(self, forwarded: list[Hashable], now_ms: int) -> None:
        """Record an applied entry with other nodes' session batches `forwarded`. Pause if `timed` has completed."""
        self._note_others(forwarded)
        timed = self.timed
        if timed is None or timed.target is not None:
            return
        self.timed = None
        if now_ms > timed.deadline_ms:  # it timed out, so its duration is unknown
            return
        writers = self._huge.senders + 1
        if self._departures.newest_first:  # most writers then wait in their sockets
            writers += self._departures.unread
        pause_ms = (now_ms - self._timed_since_ms) * len(self._others) // writers
        if pause_ms := min(pause_ms, self._settings.target_delay_ms // 2):
            self._paused_until_ms = now_ms + pause_ms
            self._wake_in(pause_ms + 1)

    def leader_changed(self) -> None:
        """Discard the measurements, which now include an election."""
        self.timed = None
        self._huge.leader_changed()
        self._large.leader_changed()

    def forget(self, sender: int) -> None:
        """Forget a closed connection."""
        self._departures.forget(sender)
        self._huge.forget(sender)
        self._large.forget(sender)

    def client_gone(self) -> None:
        """Make the next `expire` drop the writes of disconnected clients."""
        self._huge.client_gone()
        self._large.client_gone()

    def expire(self, now_ms: int, overdue: Callable[[WriteRun], Failure | None]) -> None:
        """Fail the queued writes for which `overdue` returns an error, once a deadline has passed."""
        self._large.expire(now_ms, overdue)
        self._huge.expire(now_ms, overdue)
        self._recount()

    def prune(self, check: Callable[[WriteRun], Failure | None]) -> None:
        """Fail the queued writes for which `check` returns an error, and drop those of disconnected clients."""
        self._large.prune(check)
        self._huge.prune(check)
        self._recount()

    def _holds(self, sender: int) -> bool:
        return self._large.holds(sender) or self._huge.holds(sender)

    def _admitted(self, sender: int, now_ms: int) -> None:
        set_aside = self._large.has_set_aside(sender) or self._huge.has_set_aside(sender)
        self._departures.admitted(sender, now_ms, has_more=self._holds(sender), set_aside=set_aside)

    def _note_others(self, others: Iterable[Hashable]) -> None:
        for other in others:
            if len(self._others) == OTHERS_COUNTED:
                return
            self._others.add(other)

    def _is_huge(self, write: QueuedWrite) -> bool:
        return max(write.sizes) >= self._settings.huge_bytes

    def _admit_or_enqueue(self, write: QueuedWrite) -> bool:
        """Offer `write` to the queue for large writes, and return whether it is admitted at once."""
        small = write.cost <= self._settings.large_write_cost and not self._large.holds(write.sender)
        if small or self._large.try_admit(write):
            return True
        self._large.enqueue(write)
        return False

    def _recount(self) -> None:
        self.commands = self._huge.commands + self._large.commands
