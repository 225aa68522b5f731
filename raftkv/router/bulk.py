"""Bulk writes, which are long values and long pipelines, wait before the log and not in it.

The log is first come, first served, and nothing can be taken out of it. If all were let in as they come, every short write would wait for
them; and with more of them than the cluster does in the time of a request, each would be done when nobody waits for it any more. What
always holds:

- Bulk writes are let in while those that were, and have no outcome yet, weigh less than `bulk_window`. The others wait, in a fair queue.
- Other writes do not wait here, unless their connection has some that do: the writes of a connection keep their order.
- What waits here has not happened. It is refused while that can be said for certain, rather than let in too late to be answered.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.kv.replies import Failure
from raftkv.router.fair_queue import FairQueue
from raftkv.router.ports import RouterSettings

if TYPE_CHECKING:
    from raftkv.router.writes import Run

COMMAND_WEIGHT: Final = 512
"""What a command weighs beyond its bytes: so many of those take the cluster as long."""

TOO_LATE: Final = Failure("OVERLOADED", "more is written than the cluster can take; the request did not happen")

_NEVER_MS: Final = 1 << 62
_LAST_PART: Final = 5
"""Who has less than one in so many parts of his time left is not let in."""


class Bulk(Struct, frozen=True):
    """The writes of `run`, of `sizes` bytes each and `size` together."""

    run: Run
    commands: list[Command]
    sizes: list[int]
    size: int

    @property
    def weight(self) -> int:
        """What they cost, in bytes."""
        return self.size + COMMAND_WEIGHT * len(self.commands)


class BulkWrites:
    """Those of one node. `commands` and `size` say how many wait, and with how many bytes."""

    def __init__(self, settings: RouterSettings) -> None:
        self._settings = settings
        self._last_part_ms = settings.timeout_ms // _LAST_PART
        self._queue: FairQueue[Bulk] = FairQueue()
        self._under_way: deque[tuple[Run, int]] = deque()
        self._weight_under_way = 0
        self._latest_ms = 0  # the latest deadline of all that have waited
        self._excused_ms = 0  # what that was when the leader changed last: who has no later one may have waited for the election
        self._moved_ms: int | None = None  # when something was let in last that had waited
        self._look_ms = _NEVER_MS  # before this there is nothing for `expire` to do
        self.commands = 0
        self.size = 0

    def holds_back(self, connection_id: int, bulk: Bulk) -> bool:
        """Whether `bulk` has to wait: then it is kept until `let_in` gives it. Otherwise it is let in now."""
        weight = bulk.weight
        if weight <= self._settings.bulk_weight and connection_id not in self._queue.senders:
            return False
        if not self.commands and self._has_room():
            self._enters(bulk)
            return False
        self._queue.push(connection_id, weight, bulk)
        self.commands += len(bulk.commands)
        self.size += bulk.size
        self._latest_ms = max(self._latest_ms, bulk.run.deadline_ms)
        self._look_ms = min(self._look_ms, bulk.run.deadline_ms)
        return True

    def let_in(self, now_ms: int) -> Iterator[Bulk]:
        """What has waited, and finds room now."""
        while self.commands and self._has_room():
            bulk = self._queue.pop()
            self._waits_no_more(bulk)
            if not bulk.run.awaited:
                continue
            if self._excused_ms < bulk.run.deadline_ms < now_ms + self._last_part_ms:
                bulk.run.give_up(TOO_LATE)
            else:
                self._enters(bulk)
                self._moved_ms = now_ms
                yield bulk

    def leader_changed(self) -> None:
        """That those who wait now are late is no sign of overload: they may use all of their time."""
        self._excused_ms = self._latest_ms

    def client_gone(self) -> None:
        """A client disconnected: the next `expire` drops what he has here."""
        self._look_ms = 0

    def expire(self, now_ms: int, unsent: Failure) -> None:
        """Refuse what has waited for all of its time: with `unsent`, unless others are let in, so that the leader is not to blame."""
        if now_ms >= self._look_ms:
            failure = TOO_LATE if self._moved_ms is not None and now_ms - self._moved_ms < self._last_part_ms else unsent
            self.sift(lambda run: failure if run.deadline_ms <= now_ms else None)

    def sift(self, verdict: Callable[[Run], Failure | None]) -> None:
        """Keep what waits if `verdict` is None; answer the rest with it; forget that of clients who left."""

        def stays(bulk: Bulk) -> bool:
            if bulk.run.survives(verdict):
                self._look_ms = min(self._look_ms, bulk.run.deadline_ms)
                return True
            self._waits_no_more(bulk)
            return False

        self._look_ms = _NEVER_MS
        self._queue.keep(stays)

    def _has_room(self) -> bool:
        while self._under_way and self._under_way[0][0].connection is None:
            self._weight_under_way -= self._under_way.popleft()[1]
        return self._weight_under_way < self._settings.bulk_window

    def _enters(self, bulk: Bulk) -> None:
        weight = bulk.weight
        self._under_way.append((bulk.run, weight))
        self._weight_under_way += weight

    def _waits_no_more(self, bulk: Bulk) -> None:
        self.commands -= len(bulk.commands)
        self.size -= bulk.size
