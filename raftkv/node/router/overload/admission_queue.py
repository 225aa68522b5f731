"""A queue that admits writes to the log a window at a time.

Writes are admitted while the cost of those in flight is below `admission_window`. The rest wait (write_order.py), for as
long as the queue moves. Only `sheddable` writes are shed, because their clients back off and retry. They have a share of
their own, so only they count here:

- A queued write has not happened, so refusing it is a definite error. It is refused rather than admitted with less than
  `target_delay_ms` left before its deadline.
- A burst may wait, but a standing queue only adds delay. So load is shed as in CoDel (Nichols and Jacobson,
  "Controlling Queue Delay", 2012): if `shed_min_clients` connections are queued, and half as many have been for twice
  the target delay, a write whose expected wait exceeds that delay is rejected on arrival. Fewer connections are never
  shed, because backpressure already limits what each can send.
- A connected client that was rejected within the target delay counts, once, as if it were queued, and the queue counts
  as standing while there is such a client. So a greater overload gives a shorter queue, down to the length that keeps
  the cluster busy, and retries alone do not prolong the shedding.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final

from raftkv.kv.replies import Failure
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.departures import ABANDONED, Departures
from raftkv.node.router.overload.limits import MIN_DELAY_PARTS
from raftkv.node.router.overload.write_order import QueuedWrite, WriteOrder
from raftkv.node.router.write_run import WriteRun

WRITE_SHED: Final = Failure(
    "OVERLOADED", "writes arrive faster than the cluster can apply them; the request did not happen"
)


_UNBOUNDED: Final = 1 << 62


class AdmissionQueue:
    """One queue and its window. `commands` and `size` are the number and the bytes of the queued commands."""

    def __init__(
        self, settings: RouterSettings, departures: Departures, may_set_aside: Callable[[QueuedWrite], bool]
    ) -> None:
        self._departures = departures
        self._settings = settings
        self._target_delay_ms = settings.target_delay_ms
        self._queue = WriteOrder(departures, may_set_aside)
        self._in_flight: deque[tuple[WriteRun, int]] = deque()
        self._in_flight_cost = 0
        self._drain_rate = _DrainRate(settings.target_delay_ms)
        self._rejected = _RejectedClients()
        self._latest_deadline_ms = 0  # of all writes queued so far
        self._exempt_until_ms = 0  # its value at the last leader change; writes up to it waited for the election
        self._admitted_ms: int | None = None  # when a queued write was last admitted
        self._next_expiry_ms = _UNBOUNDED  # `expire` has nothing to do before this time
        self.commands = 0
        self.size = 0

    @property
    def senders(self) -> int:
        """The number of connections with queued writes."""
        return self._queue.senders

    def holds(self, sender: int) -> bool:
        """Return whether the connection `sender` has queued writes."""
        return self._queue.holds(sender)

    def has_set_aside(self, sender: int) -> bool:
        """Return whether newer writes are overtaking those of the connection `sender`."""
        return sender in self._queue.aside

    def try_admit(self, write: QueuedWrite) -> bool:
        """Admit `write` at once if the queue is empty and the window is open. Return whether it was admitted."""
        if self.commands or not self._window_is_open():
            return False
        self._admit(write)
        return True

    def sheds(self, sender: int, cost: int, deadline_ms: int) -> bool:
        """Return whether a write that arrives now must be rejected, and if so record the rejection."""
        queue, rejected, drained = self._queue.sheddable, self._rejected, self._drain_rate.cost
        rejected.forget(sender)
        rejected.expire(deadline_ms - self._target_delay_ms)
        if len(queue.senders) < self._settings.shed_min_clients:
            return False
        if queue.ahead_of(sender, cost) <= max(drained // MIN_DELAY_PARTS, self._settings.admission_window):
            return False
        if queue.ahead_of(sender, cost, rejected.senders, rejected.cost) <= drained:
            return False
        rejected.add(sender, cost, deadline_ms)
        return True

    def enqueue(self, write: QueuedWrite) -> None:
        """Queue `write` until `admit_queued` yields it, or reject it now."""
        if write.run.sheddable and self.sheds(write.sender, write.cost, write.run.deadline_ms):
            write.run.fail(WRITE_SHED)
            return
        if 2 * len(self._queue.sheddable.senders) < self._settings.shed_min_clients and not self._rejected.senders:
            self._drain_rate.reset()
        self._queue.push(write)
        self.commands += len(write.commands)
        self.size += write.size
        self._latest_deadline_ms = max(self._latest_deadline_ms, write.run.deadline_ms)
        self._next_expiry_ms = min(self._next_expiry_ms, write.run.deadline_ms)

    def admit_queued(self, now_ms: int) -> Iterator[QueuedWrite]:
        """Yield queued writes while the window is open, and reject those too close to their deadline."""

        def refusal(run: WriteRun) -> Failure | None:
            if self._departures.drops(run.sender):
                return ABANDONED
            is_late = self._exempt_until_ms < run.deadline_ms < now_ms + self._target_delay_ms
            return WRITE_SHED if is_late and run.sheddable else None

        while self.commands and self._window_is_open():
            write = self._queue.pop(now_ms)
            self._uncount(write)
            # This also finishes the run of a disconnected client, which may occupy the other queue's window.
            if write.run.survives(refusal):
                self._admit(write)
                self._admitted_ms = now_ms
                if write.run.sheddable:
                    self._drain_rate.add(write.cost, now_ms)
                yield write

    def leader_changed(self) -> None:
        """Let the queued writes use their full timeout: an election delayed them, not an overload."""
        self._exempt_until_ms = self._latest_deadline_ms
        self._drain_rate.reset()

    def forget(self, sender: int) -> None:
        """Forget the rejection of a closed connection, so that a client that reconnects is not counted twice."""
        self._rejected.forget(sender)

    def client_gone(self) -> None:
        """Make the next `expire` drop the writes of disconnected clients."""
        self._next_expiry_ms = 0

    def expire(self, now_ms: int, overdue: Callable[[WriteRun], Failure | None]) -> None:
        """Fail the writes for which `overdue` returns an error. If the queue moves, the sheddable ones are shed."""

        def check(run: WriteRun) -> Failure | None:
            failure = overdue(run)
            return WRITE_SHED if failure is not None and moving and run.sheddable else failure

        moving = self._admitted_ms is not None and now_ms - self._admitted_ms < self._target_delay_ms
        if not moving:
            self._drain_rate.reset()
        if now_ms >= self._next_expiry_ms:
            self.prune(check)

    def prune(self, check: Callable[[WriteRun], Failure | None]) -> None:
        """Fail the queued writes for which `check` returns an error, and drop those of disconnected clients."""

        def stays(write: QueuedWrite) -> bool:
            if write.run.survives(check):
                self._next_expiry_ms = min(self._next_expiry_ms, write.run.deadline_ms)
                return True
            self._uncount(write)
            return False

        self._next_expiry_ms = _UNBOUNDED
        self._queue.keep(stays)

    def _window_is_open(self) -> bool:
        while self._in_flight and self._in_flight[0][0].target is None:
            self._in_flight_cost -= self._in_flight.popleft()[1]
        return self._in_flight_cost < self._settings.admission_window

    def _admit(self, write: QueuedWrite) -> None:
        self._in_flight.append((write.run, write.cost))
        self._in_flight_cost += write.cost

    def _uncount(self, write: QueuedWrite) -> None:
        self.commands -= len(write.commands)
        self.size -= write.size


class _RejectedClients:
    """The recently rejected connections. `cost` is the total cost of the last write of each."""

    def __init__(self) -> None:
        self._last: OrderedDict[int, tuple[int, int]] = OrderedDict()  # cost and deadline by sender, oldest first
        self.cost = 0

    @property
    def senders(self) -> int:
        """The number of connections."""
        return len(self._last)

    def add(self, sender: int, cost: int, deadline_ms: int) -> None:
        """Record a rejection. `sender` must not be recorded already."""
        self._last[sender] = cost, deadline_ms
        self.cost += cost

    def forget(self, sender: int) -> None:
        """Remove `sender`, if it is recorded."""
        if sender in self._last:
            self.cost -= self._last.pop(sender)[0]

    def expire(self, before_ms: int) -> None:
        """Remove the rejections of writes whose deadline was before `before_ms`."""
        last = self._last
        while last and next(iter(last.values()))[1] < before_ms:
            self.cost -= last.popitem(last=False)[1][0]


class _DrainRate:
    """Measures the `cost` that leaves a queue per `period_ms`.

    It is the higher of the last two periods, so that one disk stall does not count, and is unbounded until two periods
    have passed.
    """

    def __init__(self, period_ms: int) -> None:
        self._period_ms = period_ms
        self.reset()

    def reset(self) -> None:
        """Discard the measurements."""
        self.cost = self._last_period = _UNBOUNDED
        self._began_ms: int | None = None
        self._drained = 0

    def add(self, cost: int, now_ms: int) -> None:
        """Record that `cost` has left the queue."""
        if self._began_ms is None:
            self._began_ms = now_ms
        elif now_ms - self._began_ms >= self._period_ms:
            latest = self._drained * self._period_ms // (now_ms - self._began_ms)
            self.cost, self._last_period = max(latest, self._last_period), latest
            self._began_ms, self._drained = now_ms, 0
        self._drained += cost
