"""A fair queue: of several senders each gets the same share, however much he asks for (Demers, Keshav and Shenker, SIGCOMM 1989).

Items leave in the order in which they would be finished if all senders were served at the same time, bit by bit. What always holds: the
items of one sender leave in their order; a light item of another does not wait for all the heavy ones; and none waits for ever, because
each that leaves moves the beginning of all that come later.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from typing import Generic, TypeVar

_Item = TypeVar("_Item")


class FairQueue(Generic[_Item]):
    """Items of senders, who are known by numbers. To push and to pop take logarithmic time."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, int, int, _Item]] = []  # finish, arrival, sender, weight, item
        self._arrivals = 0
        self._served = 0
        """Virtual time: the weight that a sender would have been served who has always waited."""
        self.senders: dict[int, int] = {}
        """Who has something here, and at which virtual time his last item is finished."""

    def push(self, sender: int, weight: int, item: _Item) -> None:
        """Add `item`, which takes `weight` to serve, at least 1."""
        finish = self.senders[sender] = max(self._served, self.senders.get(sender, 0)) + weight
        self._arrivals += 1
        heappush(self._heap, (finish, self._arrivals, sender, weight, item))

    def pop(self) -> _Item:
        """Take out the next item.

        Raises:
            IndexError: there is none.
        """
        finish, _, sender, weight, item = heappop(self._heap)
        self._served += max(weight // len(self.senders), 1)
        if self.senders[sender] == finish:
            del self.senders[sender]
        return item

    def keep(self, stays: Callable[[_Item], bool]) -> None:
        """Drop all items but those for which `stays` is true. It is asked in the order in which they would leave."""
        self._heap = [place for place in sorted(self._heap) if stays(place[-1])]
        self.senders = {sender: finish for finish, _, sender, _, _ in self._heap}
