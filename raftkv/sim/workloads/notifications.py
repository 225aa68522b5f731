"""Simulated subscribers of keyspace notifications, and the check of what they receive.

Every node has one subscriber, which subscribes again when its connection is closed. The other workloads cause the
events. The check requires:

- Every replica derives the same notifications from an entry.
- A connection receives a contiguous part of the log's notifications, which begins no later than its subscription.
- At the end, a subscriber that is still connected has received the last one.
"""

import random
from collections.abc import Sequence
from typing import Final

from raftkv.kv.replies import Pushes, Reply
from raftkv.raft.types import Index
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Violation

_CONNECTIONS: Final = range(1 << 43, 1 << 44)
"""Higher than the connection numbers of all other clients."""
_INTERVAL_US: Final = (20_000, 300_000)
_SETTLE_US: Final = 100_000

Message = tuple[bytes, bytes]


class _Subscriber:
    def __init__(self, node: SimNode) -> None:
        self.node = node
        self.confirmed_at: Index | None = None
        """The node's commit index when it confirmed the subscription. A restarted node replays up to there in silence."""
        self.received: list[Message] = []


class Notifications:
    """Handles the replies to its own connections, and passes all other replies on to `others`.

    Args:
        by_index: the notifications of each entry, which the nodes' state machines fill in.
    """

    def __init__(
        self, schedule: Schedule, rng: random.Random, by_index: dict[Index, list[Message]], others: Replies
    ) -> None:
        self._schedule = schedule
        self._rng = rng
        self._by_index = by_index
        self._others = others
        self._nodes: Sequence[SimNode] = ()
        self._numbers = iter(_CONNECTIONS)
        self._open: dict[int, _Subscriber] = {}
        self._closed: list[_Subscriber] = []

    def begin(self, nodes: Sequence[SimNode]) -> None:
        """Start subscribing at `nodes`."""
        self._nodes = nodes
        self._step()

    def stop(self) -> None:
        """Make no more subscriptions."""
        self._nodes = ()

    def _step(self) -> None:
        if self._nodes:
            self._schedule.after(self._rng.randint(*_INTERVAL_US), self._step)
        for node in self._nodes:
            if node.serves and not node.paused and all(one.node is not node for one in self._open.values()):
                connection = next(self._numbers)
                self._open[connection] = _Subscriber(node)
                node.open_client(connection)
                node.submit(connection, [[b"PSUBSCRIBE", b"__keyspace@*"]])

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`."""
        if connection not in _CONNECTIONS:
            self._others.replied(node, connection, replies, close)
            return
        if (subscriber := self._open.get(connection)) is None:
            return
        for reply in replies:
            close |= not isinstance(reply, Pushes)  # the subscription was refused
            for *_, channel, payload in reply.messages if isinstance(reply, Pushes) else ():
                if isinstance(channel, bytes) and isinstance(payload, bytes):
                    subscriber.received.append((channel, payload))
                else:
                    subscriber.confirmed_at = max(node.replica.raft.committed, node.replica.machine.applied_index)
        if close:
            self._closed.append(self._open.pop(connection))

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        for connection in [number for number, one in self._open.items() if one.node is node]:
            self._closed.append(self._open.pop(connection))
        self._others.node_died(node)

    def check(self) -> int:
        """Check every subscriber against the log of the healed cluster, and return how many messages they received.

        Raises:
            Violation: A subscriber has missed a notification, or got one twice or out of order.
        """
        applied = {node: node.replica.machine.applied_index for node in (one.node for one in self._open.values())}
        if applied:
            self._schedule.run_until(self._schedule.now_us + _SETTLE_US)
        entries = sorted(self._by_index.items())
        log = [message for _, messages in entries for message in messages]

        def count_until(last: Index) -> int:
            return sum(len(messages) for index, messages in entries if index <= last)

        subscribers = [(one, 0) for one in self._closed]
        subscribers += [(one, count_until(applied[one.node])) for one in self._open.values()]
        for subscriber, least_end in subscribers:
            if subscriber.confirmed_at is None:
                continue
            received = subscriber.received
            starts = range(max(least_end - len(received), 0), count_until(subscriber.confirmed_at) + 1)
            if not any(log[start : start + len(received)] == received for start in reversed(starts)):
                raise Violation(
                    "notifications",
                    f"the {len(received)} notifications of a subscriber at {subscriber.node.name} are not those of the "
                    f"log after entry {subscriber.confirmed_at}",
                )
        return sum(len(subscriber.received) for subscriber, _ in subscribers)
