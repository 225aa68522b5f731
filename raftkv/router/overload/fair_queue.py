"""A queue in which light items do not wait for all the heavy ones, nor heavy ones for all the light ones that come later.

Half of the weight leaves by fair queueing (Demers, Keshav and Shenker, SIGCOMM 1989): in the order in which the items would be finished if
all senders were served at the same time, bit by bit. That alone would have an item wait until every other sender has had as much, which may
be longer than anybody waits. So the other half leaves in the order of arrival. What always holds: the items of one sender leave in their
order; and none waits for much more than twice the weight that was there when it came.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from heapq import heappop, heappush
from typing import Generic, TypeVar

_Item = TypeVar("_Item")


class FairQueue(Generic[_Item]):
    """Items of senders, who are known by numbers. To push and to pop take logarithmic time."""

    def __init__(self) -> None:
        self._by_arrival: OrderedDict[int, tuple[int, int, int, _Item]] = OrderedDict()  # finish, sender, weight, item
        self._by_finish: list[
            tuple[int, int]
        ] = []  # a heap of finish and arrival, also of items that have left as the oldest
        self._arrivals = 0
        self._weight = 0
        self._owed = 0
        """How much more weight has left by fair queueing than by age."""
        self._served = 0
        """Virtual time: the weight that a sender would have been served who has always waited."""
        self.senders: dict[int, int] = {}
        """Who has something here, and at which virtual time his last item is finished."""

    def push(self, sender: int, weight: int, item: _Item) -> None:
        """Add `item`, which takes `weight` to serve, at least 1."""
        finish = self.senders[sender] = max(self._served, self.senders.get(sender, 0)) + weight
        self._arrivals += 1
        self._weight += weight
        self._by_arrival[self._arrivals] = finish, sender, weight, item
        heappush(self._by_finish, (finish, self._arrivals))

    def ahead_of(self, sender: int, weight: int, more_senders: int = 0, more_weight: int = 0) -> int:
        """About the weight that would leave before an item that is pushed now: all that is here, or less for a light one. It is reckoned
        as if `more_senders` had pushed `more_weight` before."""
        own = max(self.senders.get(sender, 0) - self._served, 0) + weight
        return min(self._weight + more_weight, 2 * own * (len(self.senders) + more_senders))

    def pop(self) -> _Item:
        """Take out the next item.

        Raises:
            LookupError: there is none.
        """
        if self._owed > 0:
            _, (finish, sender, weight, item) = self._by_arrival.popitem(last=False)
            self._owed -= weight
        else:
            while self._by_finish[0][1] not in self._by_arrival:
                heappop(self._by_finish)
            finish, sender, weight, item = self._by_arrival.pop(heappop(self._by_finish)[1])
            self._owed += weight
        self._weight -= weight
        self._served += max(weight // len(self.senders), 1)
        if self.senders[sender] == finish:
            del self.senders[sender]
        return item

    def keep(self, stays: Callable[[_Item], bool]) -> None:
        """Drop all items but those for which `stays` is true. It is asked in the order in which they came."""
        self._by_arrival = OrderedDict(
            [(arrival, place) for arrival, place in self._by_arrival.items() if stays(place[-1])]
        )
        self._by_finish = sorted([(place[0], arrival) for arrival, place in self._by_arrival.items()])
        self._weight = sum([weight for _, _, weight, _ in self._by_arrival.values()])
        self.senders = {sender: finish for finish, sender, _, _ in self._by_arrival.values()}
