"""Where writes wait that would have others wait too long if they went into the log as they come. What always holds:

- Writes are let in while those that were, and have no outcome yet, weigh less than `admission_window`. The others wait, in a fair queue.
- What waits here has not happened. It is refused while that can be said for certain, rather than let in too late to be answered.
- A burst may wait. But when a `shed_min_clients` is in the queue, and half of one has been for twice `patience_ms`, who would have to wait longer
  than `patience_ms` is refused as he comes: a queue that stands serves nobody sooner (Nichols and Jacobson, "Controlling Queue Delay",
  2012). A few clients are never refused so, for each sends little more before he is answered.
- Who was refused within `patience_ms`, and is still connected, counts as if he stood in the queue, once; while anybody does, the queue
  stands, however short it is. So the greater an overload, the shorter the queue, down to what keeps the cluster busy; and clients who could
  all wait in it are not refused again for asking again.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.kv.replies import Failure
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.fair_queue import FairQueue

if TYPE_CHECKING:
    from raftkv.router.writes.session import WriteRun

COMMAND_COST: Final = 512
"""What a command weighs beyond its bytes: so many of those take the cluster as long."""

WRITE_SHED: Final = Failure("OVERLOADED", "more is written than the cluster can take; the request did not happen")

_SHORT_PART: Final = 8
"""Nobody is refused as he comes who would wait for less than one in so many parts of `patience_ms`."""

_UNBOUNDED: Final = 1 << 62


class QueuedWrite(Struct, frozen=True):
    """The writes of `run`, which the connection `sender` asked for, of `sizes` bytes each and `size` together. They cost as much as
    `weight` bytes: see `COMMAND_COST`."""

    sender: int
    run: WriteRun
    commands: list[Command]
    sizes: list[int]
    size: int
    weight: int


class AdmissionQueue:
    """One queue and its window. `commands` and `size` say how many wait, and with how many bytes."""

    def __init__(self, settings: RouterSettings) -> None:
        self._settings = settings
        self._patience_ms = settings.patience_ms
        self._queue: FairQueue[QueuedWrite] = FairQueue()
        self._under_way: deque[tuple[WriteRun, int]] = deque()
        self._weight_under_way = 0
        self._flow = _Flow(settings.patience_ms)
        self._refused = _RejectedClients()
        self._latest_ms = 0  # the latest deadline of all that have waited
        self._excused_ms = (
            0  # what that was when the leader changed last: who has no later one may have waited for the election
        )
        self._moved_ms: int | None = None  # when something was let in last that had waited
        self._look_ms = _UNBOUNDED  # before this there is nothing for `expire` to do
        self.commands = 0
        self.size = 0

    @property
    def senders(self) -> int:
        """How many connections have something here."""
        return len(self._queue.senders)

    def holds(self, sender: int) -> bool:
        """Whether that connection has."""
        return sender in self._queue.senders

    def passes(self, bulk: QueuedWrite) -> bool:
        """Let `bulk` in at once if nobody waits and there is room; whether that was so."""
        if self.commands or not self._has_room():
            return False
        self._enters(bulk)
        return True

    def sheds(self, sender: int, weight: int, deadline_ms: int) -> bool:
        """Whether writes of so much `weight`, which come now and have time until `deadline_ms`, are to be refused. If so, they count as
        refused."""
        queue, refused, flow = self._queue, self._refused, self._flow.weight
        refused.forget(sender)
        refused.expire(deadline_ms - self._patience_ms)
        if self.senders < self._settings.shed_min_clients or queue.ahead_of(sender, weight) <= max(
            flow // _SHORT_PART, self._settings.admission_window
        ):
            return False
        if queue.ahead_of(sender, weight, refused.senders, refused.weight) <= flow:
            return False
        refused.add(sender, weight, deadline_ms)
        return True

    def keep(self, bulk: QueuedWrite) -> None:
        """Have `bulk` wait until `let_in` gives it, or refuse it now."""
        if self.sheds(bulk.sender, bulk.weight, bulk.run.deadline_ms):
            bulk.run.give_up(WRITE_SHED)
            return
        if 2 * self.senders < self._settings.shed_min_clients and not self._refused.senders:
            self._flow.forget()
        self._queue.push(bulk.sender, bulk.weight, bulk)
        self.commands += len(bulk.commands)
        self.size += bulk.size
        self._latest_ms = max(self._latest_ms, bulk.run.deadline_ms)
        self._look_ms = min(self._look_ms, bulk.run.deadline_ms)

    def let_in(self, now_ms: int) -> Iterator[QueuedWrite]:
        """What has waited, and finds room now."""
        while self.commands and self._has_room():
            bulk = self._queue.pop()
            self._waits_no_more(bulk)
            # Who has left is done with by this too: another gate may have it under way.
            if bulk.run.survives(
                lambda run: WRITE_SHED if self._excused_ms < run.deadline_ms < now_ms + self._patience_ms else None
            ):
                self._enters(bulk)
                self._moved_ms = now_ms
                self._flow.add(bulk.weight, now_ms)
                yield bulk

    def leader_changed(self) -> None:
        """That those who wait now are late is no sign of overload: they may use all of their time."""
        self._excused_ms = self._latest_ms
        self._flow.forget()

    def forget(self, sender: int) -> None:
        """That connection has ended. Its client may ask again on another, and is not to count twice."""
        self._refused.forget(sender)

    def client_gone(self) -> None:
        """A client disconnected: the next `expire` drops what he has here."""
        self._look_ms = 0

    def expire(self, now_ms: int, unsent: Failure) -> None:
        """Refuse what has waited for all of its time: with `unsent`, unless others are let in, so that the leader is not to blame."""
        moves = self._moved_ms is not None and now_ms - self._moved_ms < self._patience_ms
        if not moves:
            self._flow.forget()
        if now_ms >= self._look_ms:
            failure = WRITE_SHED if moves else unsent
            self.sift(lambda run: failure if run.deadline_ms <= now_ms else None)

    def sift(self, verdict: Callable[[WriteRun], Failure | None]) -> None:
        """Keep what waits if `verdict` is None; answer the rest with it; forget that of clients who left."""

        def stays(bulk: QueuedWrite) -> bool:
            if bulk.run.survives(verdict):
                self._look_ms = min(self._look_ms, bulk.run.deadline_ms)
                return True
            self._waits_no_more(bulk)
            return False

        self._look_ms = _UNBOUNDED
        self._queue.keep(stays)

    def _has_room(self) -> bool:
        while self._under_way and self._under_way[0][0].connection is None:
            self._weight_under_way -= self._under_way.popleft()[1]
        return self._weight_under_way < self._settings.admission_window

    def _enters(self, bulk: QueuedWrite) -> None:
        self._under_way.append((bulk.run, bulk.weight))
        self._weight_under_way += bulk.weight

    def _waits_no_more(self, bulk: QueuedWrite) -> None:
        self.commands -= len(bulk.commands)
        self.size -= bulk.size


class _RejectedClients:
    """Who was refused lately: how many `senders`, and the `weight` of what each asked for last."""

    def __init__(self) -> None:
        self._last: OrderedDict[int, tuple[int, int]] = OrderedDict()  # weight and deadline by sender, the oldest first
        self.weight = 0

    @property
    def senders(self) -> int:
        """How many."""
        return len(self._last)

    def add(self, sender: int, weight: int, deadline_ms: int) -> None:
        """One more, who is not here."""
        self._last[sender] = weight, deadline_ms
        self.weight += weight

    def forget(self, sender: int) -> None:
        """`sender` is not here any more."""
        if sender in self._last:
            self.weight -= self._last.pop(sender)[0]

    def expire(self, before_ms: int) -> None:
        """Nor is anybody whose deadline was before `before_ms`."""
        last = self._last
        while last and next(iter(last.values()))[1] < before_ms:
            self.weight -= last.popitem(last=False)[1][0]


class _Flow:
    """The `weight` that leaves a queue in `period_ms`, as it did in the better of the last two: a disk that stalls once is no measure. It
    is unbounded until two have passed."""

    def __init__(self, period_ms: int) -> None:
        self._period_ms = period_ms
        self.forget()

    def forget(self) -> None:
        """What has left so far tells nothing of what can."""
        self.weight = self._latest = _UNBOUNDED
        self._began_ms: int | None = None
        self._left = 0

    def add(self, weight: int, now_ms: int) -> None:
        """So much leaves now."""
        if self._began_ms is None:
            self._began_ms = now_ms
        elif now_ms - self._began_ms >= self._period_ms:
            latest = self._left * self._period_ms // (now_ms - self._began_ms)
            self.weight, self._latest = max(latest, self._latest), latest
            self._began_ms, self._left = now_ms, 0
        self._left += weight
