"""Delivers the messages of applied entries to this node's subscribers, a bounded amount in each loop iteration.

One entry can have millions of keyspace notifications or script messages. Delivering them at once would stop the
heartbeats, and making the next entry wait would let subscribers hold up every write.

Invariants:

- Messages are delivered in the order in which this node got them. A PUBLISH waits for the messages before it.
- No message is dropped while a subscriber stays connected. If the backlog grows too large, all are disconnected.
"""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final

Message = tuple[bytes, bytes]
"""A channel and what is published there."""

STEPS_PER_ITERATION: Final = 5_000
"""The work of one loop iteration, about 10 ms. Looking up a channel is one step, and so is each delivery."""

MAX_BYTES: Final = 256 << 20
"""The memory of the messages that may arrive behind a backlog and still be waiting."""

MESSAGE_BYTES: Final = 128
"""The memory that a message takes beyond its own bytes."""


class _Part:
    """Messages that arrived together, and the memory that they are charged."""

    __slots__ = ("messages", "shard", "size")

    def __init__(self, messages: Sequence[Message], shard: bool, size: int) -> None:
        self.messages = deque(messages)
        self.shard = shard
        self.size = size


class MessageBacklog:
    """The messages that wait for a later loop iteration.

    Args:
        deliver: delivers a message to a channel or shard channel, and returns the steps that this took.
        on_overflow: disconnects the subscribers, for the given reason.
    """

    def __init__(self, deliver: Callable[[bytes, bytes, bool], int], on_overflow: Callable[[str], None]) -> None:
        self._deliver = deliver
        self._on_overflow = on_overflow
        self.parts: deque[_Part] = deque()
        """Empty unless messages are waiting."""
        self.steps = 0
        """The work done since the last `resume`."""
        self._size = 0

    def add(self, messages: Sequence[Message], *, shard: bool = False) -> None:
        """Deliver `messages` as far as this loop iteration allows, and keep the rest."""
        if self._append(messages, shard):
            while self.parts and self.steps < STEPS_PER_ITERATION:
                self.steps += self._deliver_next()

    def add_published(self, channel: bytes, text: bytes, *, shard: bool) -> None:
        """Queue a client's message, and deliver the oldest one in its place, so that publishers add no backlog."""
        if self._append([(channel, text)], shard):
            self._deliver_next()

    def resume(self) -> None:
        """Continue with the waiting messages, and then renew the budget for the next loop iteration."""
        while self.parts and self.steps < STEPS_PER_ITERATION:
            self.steps += self._deliver_next()
        self.steps = 0

    def clear(self) -> None:
        """Drop the waiting messages, because no subscriber is left."""
        self.parts.clear()
        self._size = 0

    def _append(self, messages: Sequence[Message], shard: bool) -> bool:
        """Queue `messages` and return True, or overflow. The first part is free: the cost of a write limits it."""
        if self._size > MAX_BYTES:
            self.clear()
            self._on_overflow(f"more than {MAX_BYTES} bytes of messages were waiting to be delivered")
            return False
        if messages:
            size = sum(map(len, chain.from_iterable(messages))) + MESSAGE_BYTES * len(messages) if self.parts else 0
            self.parts.append(_Part(messages, shard, size))
            self._size += size
        return bool(self.parts)

    def _deliver_next(self) -> int:
        part = self.parts[0]
        channel, text = part.messages.popleft()
        if not part.messages:
            self._size -= self.parts.popleft().size
        return self._deliver(channel, text, part.shard)
