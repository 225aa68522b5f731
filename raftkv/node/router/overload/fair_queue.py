"""A queue in which cheap items do not wait for all expensive ones, and expensive ones do not starve.

Half of the cost is served by fair queueing (Demers, Keshav and Shenker, SIGCOMM 1989): in the order in which the items
would finish under bit-by-bit round robin. With that alone, an item would wait until every other sender had been served
as much, which can exceed any timeout. So the other half is served in arrival order.

Invariants: each sender's items leave in order, and no item waits for much more than twice the cost that was queued when
it arrived.
"""

from collections import OrderedDict
from collections.abc import Callable
from heapq import heappop, heappush


class FairQueue[Item]:
    """A queue of items from numbered senders. `push` and `pop` take logarithmic time."""

    def __init__(self) -> None:
        self._by_arrival: OrderedDict[int, tuple[int, int, int, Item]] = OrderedDict()  # finish, sender, cost, item
        self._by_finish: list[tuple[int, int]] = []  # a heap of (finish, arrival); may be stale
        self._arrivals = 0
        self._cost = 0
        self._owed = 0
        """How much more cost has been served by fair queueing than in arrival order."""
        self._served = 0
        """Virtual time: the cost served so far to a sender that has always been backlogged."""
        self.senders: dict[int, int] = {}
        """The senders with queued items, and the virtual finish time of each one's last item."""

    def push(self, sender: int, cost: int, item: Item) -> None:
        """Add `item`. Its `cost` must be at least 1."""
        finish = self.senders[sender] = max(self._served, self.senders.get(sender, 0)) + cost
        self._arrivals += 1
        self._cost += cost
        self._by_arrival[self._arrivals] = finish, sender, cost, item
        heappush(self._by_finish, (finish, self._arrivals))

    def ahead_of(self, sender: int, cost: int, more_senders: int = 0, more_cost: int = 0) -> int:
        """Estimate the cost that would be served before an item pushed now: all that is queued, or less for a cheap
        item.

        The estimate assumes that `more_senders` further senders have queued `more_cost`.
        """
        own = max(self.senders.get(sender, 0) - self._served, 0) + cost
        return min(self._cost + more_cost, 2 * own * (len(self.senders) + more_senders))

    def pop(self) -> Item:
        """Remove and return the next item.

        Raises:
            LookupError: the queue is empty.
        """
        if self._owed > 0:
            _, (finish, sender, cost, item) = self._by_arrival.popitem(last=False)
            self._owed -= cost
        else:
            while self._by_finish[0][1] not in self._by_arrival:
                heappop(self._by_finish)
            finish, sender, cost, item = self._by_arrival.pop(heappop(self._by_finish)[1])
            self._owed += cost
        self._cost -= cost
        self._served += max(cost // len(self.senders), 1)
        if self.senders[sender] == finish:
            del self.senders[sender]
        return item

    def keep(self, stays: Callable[[Item], bool]) -> None:
        """Drop the items for which `stays` is false. It is called in arrival order."""
        self._by_arrival = OrderedDict(
            [(arrival, place) for arrival, place in self._by_arrival.items() if stays(place[-1])]
        )
        self._by_finish = sorted([(place[0], arrival) for arrival, place in self._by_arrival.items()])
        self._cost = sum([cost for _, _, cost, _ in self._by_arrival.values()])
        self.senders = {sender: finish for finish, sender, _, _ in self._by_arrival.values()}
