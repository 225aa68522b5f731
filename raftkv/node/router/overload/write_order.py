"""The order in which the writes of an admission queue are admitted.

Three classes of writes get equal shares of the cost, while each has any:

- sheddable writes, which have a fixed deadline and so cannot wait for a long queue of the others;
- the other writes;
- writes that were *set aside* as stale (departures.py), once their clients have proved patient.

The first two are fair queues. If both are empty, the newest write that was set aside is served.

Invariant: each connection's writes leave in order.
"""

from bisect import insort
from collections import deque
from collections.abc import Callable

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.node.router.overload.departures import Departures
from raftkv.node.router.overload.fair_queue import FairQueue
from raftkv.node.router.write_run import WriteRun


class QueuedWrite(Struct, frozen=True):
    """The commands of a write run, on their way through admission control."""

    sender: int
    """The id of the connection."""
    run: WriteRun
    commands: list[Command]
    sizes: list[int]
    size: int
    """The sum of `sizes`."""
    cost: int
    """See limits.py."""


class WriteOrder:
    """The queued writes. `may_set_aside` excludes writes that others are waiting for."""

    def __init__(self, departures: Departures, may_set_aside: Callable[[QueuedWrite], bool]) -> None:
        self._departures = departures
        self._may_set_aside = may_set_aside
        self.sheddable: FairQueue[QueuedWrite] = FairQueue()
        self._plain: FairQueue[QueuedWrite] = FairQueue()
        self.aside: dict[int, deque[QueuedWrite]] = {}
        """The writes that have been set aside, by connection. Its later ones follow them here."""
        self._aside_by_age: list[tuple[int, int]] = []  # the start of the wait and the connection, oldest first
        self._served = dict.fromkeys((self._pop_sheddable, self._pop_plain, self._pop_patient), 0)
        """The virtual time of each class."""

    @property
    def senders(self) -> int:
        """The number of connections with queued writes. One that is being set aside may count twice."""
        return len(self.sheddable.senders) + len(self._plain.senders) + len(self.aside)

    def holds(self, sender: int) -> bool:
        """Return whether the connection `sender` has queued writes."""
        return sender in self._plain.senders or sender in self.sheddable.senders or sender in self.aside

    def push(self, write: QueuedWrite) -> None:
        """Add `write`, to the class of its connection's earlier writes if there are any."""
        sender = write.sender
        is_sheddable = sender in self.sheddable.senders if self.holds(sender) else write.run.sheddable
        queue = self.sheddable if is_sheddable else self._plain
        queue.push(sender, write.cost, write)

    def pop(self, now_ms: int) -> QueuedWrite:
        """Remove and return the next write. There must be one."""
        served = self._served
        for pop_class in sorted(served, key=served.__getitem__):
            write = pop_class(now_ms)
            if write is not None:
                for other in served:  # an empty class saves up no share
                    served[other] = max(served[other], served[pop_class])
                served[pop_class] += write.cost
                return write
        return self._pop_aside(-1)

    def keep(self, stays: Callable[[QueuedWrite], bool]) -> None:
        """Drop the writes for which `stays` is false. It is called in each connection's order."""
        remaining = {sender: deque(filter(stays, writes)) for sender, writes in self.aside.items()}
        self.aside = {sender: writes for sender, writes in remaining.items() if writes}
        self._aside_by_age = [place for place in self._aside_by_age if place[1] in self.aside]
        self._plain.keep(stays)
        self.sheddable.keep(stays)

    def _pop_sheddable(self, now_ms: int) -> QueuedWrite | None:
        return self.sheddable.pop() if self.sheddable.senders else None

    def _pop_plain(self, now_ms: int) -> QueuedWrite | None:
        while self._plain.senders:
            write = self._plain.pop()
            if not self._set_aside(write, now_ms):
                return write
        return None

    def _pop_patient(self, now_ms: int) -> QueuedWrite | None:
        if not self.aside:
            return None
        if self._departures.is_patient(now_ms - self._aside_by_age[0][0]):
            return self._pop_aside(0)
        return None if self._departures.newest_first else self._pop_aside(-1)

    def _set_aside(self, write: QueuedWrite, now_ms: int) -> bool:
        """Set `write` aside if it is stale or follows a stale one. Return whether it was."""
        sender = write.sender
        if sender not in self.aside:
            since_ms = self._departures.overtake_if_stale(sender, now_ms) if self._may_set_aside(write) else None
            if since_ms is None:
                return False
            self.aside[sender] = deque()
            insort(self._aside_by_age, (since_ms, sender))
        self.aside[sender].append(write)
        return True

    def _pop_aside(self, position: int) -> QueuedWrite:
        _, sender = self._aside_by_age[position]
        write = self.aside[sender].popleft()
        if not self.aside[sender]:
            del self.aside[sender], self._aside_by_age[position]
        return write
