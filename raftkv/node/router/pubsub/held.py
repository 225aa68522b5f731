"""Holds a peer's messages until this node has applied the entries that the peer had applied when it published them.

Messages bypass the log, so they would otherwise overtake the writes before them: a subscriber would get a message
before an earlier script's, or before a keyspace notification, or would not find the write in a local read.

Invariants:

- Messages are released in the order of their arrival.
- None is dropped in silence. If too many wait, or the state does not advance, the subscribers are disconnected.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.codec.peer_messages import Publish
from raftkv.node.router.pubsub.backlog import MESSAGE_BYTES
from raftkv.raft.types import Index

MAX_BYTES: Final = 128 << 20


class HeldMessages:
    """The messages that wait for an entry.

    Args:
        timeout_ms: how long they wait for a state that does not advance.
        on_gap: disconnects the subscribers, for the given reason.
    """

    def __init__(self, timeout_ms: int, on_gap: Callable[[str], None]) -> None:
        self._timeout_ms = timeout_ms
        self._on_gap = on_gap
        self.frames: deque[Publish] = deque()
        self._size = 0
        self._stalled: tuple[Index, int] | None = None
        """The applied index at which messages are waiting, and since when."""

    def add(self, frame: Publish) -> None:
        """Hold `frame` after the others."""
        self.frames.append(frame)
        self._size += _memory(frame)
        if self._size > MAX_BYTES:
            self._drop(f"more than {MAX_BYTES} bytes of messages were waiting for this node to apply the log")

    def release(self, applied: Index) -> list[Publish]:
        """Remove and return the leading messages that need no entry after `applied`."""
        ready = []
        while self.frames and self.frames[0].applied <= applied:
            ready.append(self.frames.popleft())
        self._size -= sum(map(_memory, ready))
        return ready

    def tick(self, applied: Index, now_ms: int, *, computing: bool) -> None:
        """Enforce the timeout. `computing` says whether a long entry is being applied."""
        if computing or not self.frames:
            self._stalled = None
        elif self._stalled is None or self._stalled[0] != applied:
            self._stalled = applied, now_ms
        elif now_ms - self._stalled[1] >= self._timeout_ms:
            self._drop("this node lacks the writes that came before some messages")

    def clear(self) -> None:
        """Drop the messages, because no subscriber is left."""
        self.frames.clear()
        self._size, self._stalled = 0, None

    def _drop(self, reason: str) -> None:
        self.clear()
        self._on_gap(reason)


def _memory(frame: Publish) -> int:
    return len(frame.channel) + len(frame.message) + MESSAGE_BYTES
