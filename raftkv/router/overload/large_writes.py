"""Bulk writes, which are long values and long pipelines, wait before the log and not in it.

The log is first come, first served, and nothing can be taken out of it. If all were let in as they come, every short write would wait for
them; and with more of them than the cluster does in the time of a request, each would be done when nobody waits for it any more. So they
pass a gate (gate.py). Pipelines are cut into short entries; a *huge* command cannot be, and all others wait for as long as it takes. So
these pass another gate first, which stays shut for a while after one during which others asked for anything. What always holds:

- Other writes do not wait here, unless their connection has some that do: the writes of a connection keep their order.
- Time is shared as if all who wanted it took turns: each client of this node who writes huge values has one part of it, and so has each who
  asked for something else meanwhile, up to `OTHERS_COUNTED`. Where nobody does, huge writes lose nothing. Of the clients of other nodes
  only writes are seen, and each group of them counts as one.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import chain
from typing import TYPE_CHECKING, Final

from raftkv.kv.replies import Failure
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.admission_queue import COMMAND_COST, AdmissionQueue, QueuedWrite

if TYPE_CHECKING:
    from raftkv.router.writes.session import WriteRun

OTHERS_COUNTED: Final = 4
"""So the gate is shut for four fifths of the time at most."""


class WriteAdmission:
    """Those of one node. `commands` says how many wait.

    Args:
        settings: the bounds.
        wake_in: asks for a `let_in` in so many milliseconds.
    """

    def __init__(self, settings: RouterSettings, wake_in: Callable[[int], None]) -> None:
        self._settings = settings
        self._wake_in = wake_in
        self._huge = AdmissionQueue(settings)
        self._all = AdmissionQueue(settings)
        self._shut_until_ms = 0
        self._timed_since_ms = 0
        self._timed_sender = 0
        self._others: set[Hashable] = set()  # who has asked for something since then, as far as that matters
        self.timed: WriteRun | None = None
        """A huge write under way, of which `applied` is to see how long it takes."""
        self.commands = 0

    @property
    def soon(self) -> tuple[int, int]:
        """How many commands of how many bytes wait that more bulk would have to wait for: huge ones let it pass."""
        return self._all.commands, self._all.size

    def sheds(self, sender: int, size: int, deadline_ms: int) -> bool:
        """Whether one command of `size` bytes is to be refused as it comes; see `AdmissionQueue`."""
        weight = size + COMMAND_COST
        if not self.commands or weight <= self._settings.large_write_cost:
            return False
        gate = self._huge if size >= self._settings.huge_bytes or self._huge.holds(sender) else self._all
        return gate.sheds(sender, weight, deadline_ms)

    def holds_back(self, bulk: QueuedWrite) -> bool:
        """Whether `bulk` is kept until `let_in` gives it, or has been refused. Otherwise it is let in now."""
        if not self.commands and bulk.weight <= self._settings.large_write_cost:
            return False
        if self._is_huge(bulk) or self._huge.holds(bulk.sender):
            self._others.discard(bulk.sender)
            self._huge.keep(bulk)
        elif self._passes(bulk):
            return False
        self._count()
        return True

    def let_in(self, now_ms: int) -> Iterator[QueuedWrite]:
        """What has waited, and finds room now."""
        passed = filter(self._passes, self._huge.let_in(now_ms)) if now_ms >= self._shut_until_ms else ()
        for bulk in chain(passed, self._all.let_in(now_ms)):
            if self.timed is None and self._is_huge(bulk):
                self.timed, self._timed_sender, self._timed_since_ms = bulk.run, bulk.sender, now_ms
                self._others.clear()
            yield bulk
        self._count()

    def asked(self, connections: Iterable[int]) -> None:
        """These have asked for something. To be told while there is a `timed`."""
        if self.timed is not None and (self.timed.awaited or self.timed.logged):
            self._meet(sender for sender in connections if sender != self._timed_sender)
        else:  # it has ended, and not by an entry
            self.timed = None

    def applied(self, foreign: list[Hashable], now_ms: int) -> None:
        """An entry has been applied, with the groups `foreign` of other nodes. If `timed` has its outcome by now, it is the others'
        turn."""
        self._meet(foreign)
        timed = self.timed
        if timed is None or timed.connection is not None:
            return
        self.timed = None
        if now_ms > timed.deadline_ms:  # it was given up, who knows when
            return
        rest_ms = (now_ms - self._timed_since_ms) * len(self._others) // (self._huge.senders + 1)
        if rest_ms := min(rest_ms, self._settings.patience_ms // 2):
            self._shut_until_ms = now_ms + rest_ms
            self._wake_in(rest_ms + 1)

    def leader_changed(self) -> None:
        """The time that this took is nobody's fault."""
        self.timed = None
        self._huge.leader_changed()
        self._all.leader_changed()

    def forget(self, sender: int) -> None:
        """See `AdmissionQueue`."""
        self._huge.forget(sender)
        self._all.forget(sender)

    def client_gone(self) -> None:
        """See `AdmissionQueue`."""
        self._huge.client_gone()
        self._all.client_gone()

    def expire(self, now_ms: int, unsent: Failure) -> None:
        """See `AdmissionQueue`."""
        self._all.expire(now_ms, unsent)
        self._huge.expire(now_ms, unsent)
        self._count()

    def sift(self, verdict: Callable[[WriteRun], Failure | None]) -> None:
        """See `AdmissionQueue`."""
        self._all.sift(verdict)
        self._huge.sift(verdict)
        self._count()

    def _meet(self, others: Iterable[Hashable]) -> None:
        for other in others:
            if len(self._others) == OTHERS_COUNTED:
                return
            self._others.add(other)

    def _is_huge(self, bulk: QueuedWrite) -> bool:
        return max(bulk.sizes) >= self._settings.huge_bytes

    def _passes(self, bulk: QueuedWrite) -> bool:
        """Whether `bulk` passes the last gate at once. If not, that has it."""
        short = bulk.weight <= self._settings.large_write_cost and not self._all.holds(bulk.sender)
        if short or self._all.passes(bulk):
            return True
        self._all.keep(bulk)
        return False

    def _count(self) -> None:
        self.commands = self._huge.commands + self._all.commands
