"""Simulated publishers and subscribers, and the check of the guarantees that subscribers get.

Every node has one subscriber, which subscribes again when its connection is closed. Messages are published at random
nodes. The check requires:

- On any one subscriber connection, the messages published by one process arrive in order and without a gap.
- At the end, a subscriber that is still connected has every message that a process that still runs has published since
  the subscription. The last messages of a process that died may be lost silently.
"""

import random
from collections.abc import Sequence
from typing import Final

from raftkv.kv.replies import Pushes, Reply
from raftkv.node.router.pubsub.broadcast import MARKER_INTERVAL_MS
from raftkv.raft.types import NodeId
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Violation

_FIRST_CONNECTION: Final = 1 << 40
"""Higher than the connection numbers of all other clients, except those of `users`."""

_INTERVAL_US: Final = (10_000, 200_000)
_SETTLE_MS: Final = 2 * MARKER_INTERVAL_MS

_Process = tuple[NodeId, int]
"""A node's name and its start count."""


class _Subscriber:
    def __init__(self, node: SimNode, connection: int) -> None:
        self.process: _Process = node.name, node.start_count
        self.connection = connection
        self.expected: dict[_Process, int] | None = None
        """For each publishing process, the last message number received or published before the subscription. None
        until the subscription is confirmed."""


class Subscribers:
    """Handles the replies to its own connections, and passes all other replies on to `others`."""

    def __init__(self, schedule: Schedule, rng: random.Random, others: Replies) -> None:
        self._schedule = schedule
        self._rng = rng
        self._others = others
        self._nodes: Sequence[SimNode] = ()
        self._connections = _FIRST_CONNECTION
        self._subscribers: dict[NodeId, _Subscriber] = {}
        self._published: dict[_Process, int] = {}
        self._stopped = False

    def begin(self, nodes: Sequence[SimNode]) -> None:
        """Start publishing and subscribing at `nodes`."""
        self._nodes = nodes
        self._step()

    def _step(self) -> None:
        if self._stopped:
            return
        self._schedule.after(self._rng.randint(*_INTERVAL_US), self._step)
        running = [node for node in self._nodes if node.serves and not node.paused]
        for node in running:
            if node.name not in self._subscribers:
                self._subscribers[node.name] = subscriber = _Subscriber(node, self._connect(node))
                node.submit(subscriber.connection, [[self._rng.choice((b"SUBSCRIBE", b"PSUBSCRIBE")), b"news"]])
        if running:
            self._publish(self._rng.choice(running))

    def _connect(self, node: SimNode) -> int:
        self._connections += 1
        node.open_client(self._connections)
        return self._connections

    def _publish(self, node: SimNode) -> None:
        process = node.name, node.start_count
        number = self._published[process] = self._published.get(process, 0) + 1
        connection = self._connect(node)
        node.submit(connection, [[b"PUBLISH", b"news", f"{node.name} {node.start_count} {number}".encode()]])
        node.close_client(connection)

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`."""
        if connection <= _FIRST_CONNECTION:
            self._others.replied(node, connection, replies, close)
            return
        subscriber = self._subscribers.get(node.name)
        if subscriber is None or subscriber.connection != connection:
            return
        for *_, payload in (message for reply in replies if isinstance(reply, Pushes) for message in reply.messages):
            if subscriber.expected is None:
                subscriber.expected = dict(self._published)
            elif isinstance(payload, bytes):
                name, life, number = payload.decode().split()
                process = name, int(life)
                expected = subscriber.expected.get(process, 0)
                if int(number) > expected + 1:
                    raise Violation(
                        "subscribers", f"a subscriber at {node.name} got message {number} of {process} after {expected}"
                    )
                subscriber.expected[process] = max(expected, int(number))
        if close:
            del self._subscribers[node.name]

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        self._subscribers.pop(node.name, None)
        self._others.node_died(node)

    def stop(self) -> None:
        """Stop publishing and subscribing, so that no later message reveals a gap."""
        self._stopped = True

    def check(self) -> None:
        """Let markers arrive in the healed cluster, then check the subscribers that are still connected.

        Raises:
            Violation: A subscriber has missed a message.
        """
        if not self._published:
            return
        self._schedule.run_until(self._schedule.now_us + _SETTLE_MS * 1_000)
        alive = {(node.name, node.start_count) for node in self._nodes if node.serves}
        for name, subscriber in self._subscribers.items():
            for process, published in self._published.items():
                if (
                    process in alive
                    and subscriber.expected is not None
                    and subscriber.expected.get(process, 0) < published
                ):
                    raise Violation(
                        "subscribers",
                        f"a subscriber at {name} missed message {published} of {process} and was not closed",
                    )
