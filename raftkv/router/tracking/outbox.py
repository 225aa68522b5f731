"""`Outbox`: collects invalidations, and pushes them in the form that their receiver's protocol needs.

Invariant: the work is bounded. Once the collected keys reach their budget, a client that needs more gets the *null
invalidation* instead, which empties its whole cache. The server disconnects a client that does not read its pushes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from raftkv.kv.replies import Pushes, Reply
from raftkv.router.connection import Connection
from raftkv.router.tracking.tracker import Tracker

_CHANNEL: Final = b"__redis__:invalidate"
_KEY_BYTES: Final = 100
"""What a key counts towards the budget beyond its name."""


def cost_of(keys: Sequence[bytes]) -> int:
    """Return what `keys` count towards the budget."""
    return _KEY_BYTES * len(keys) + sum(map(len, keys))


class Outbox:
    """The invalidations for the `connections` of one node, within `budget_bytes` from one `push` to the next."""

    def __init__(self, connections: Mapping[int, Connection], budget_bytes: int) -> None:
        self._connections = connections
        self._budget_bytes = self._left_bytes = budget_bytes
        self.messages: dict[Tracker, list[Reply]] = {}
        """The keys of each message, or None for all keys."""

    @property
    def is_full(self) -> bool:
        """Whether the budget is used up."""
        return self._left_bytes < 0

    def renew(self) -> None:
        """Restore the whole budget."""
        self._left_bytes = self._budget_bytes

    def charge(self, keys: Sequence[bytes]) -> None:
        """Count work on `keys` towards the budget."""
        self._left_bytes -= cost_of(keys)

    def add(self, tracker: Tracker, keys: Sequence[bytes]) -> None:
        """Invalidate `keys`, in one message."""
        self.charge(keys)
        if self.is_full:
            self.add_all(tracker)
        elif keys:
            self.messages.setdefault(tracker, []).append([*keys])

    def add_all(self, tracker: Tracker) -> None:
        """Invalidate all keys."""
        self.messages[tracker] = [None]

    def push(self) -> list[Connection]:
        """Queue the messages on their connections, after the replies that are ready. Return those connections."""
        pushes: dict[Connection, list[Sequence[Reply]]] = {}
        for tracker, messages in self.messages.items():
            own = tracker.connection
            receiver = self._connections.get(tracker.redirect) if tracker.redirect else own
            if receiver is None or receiver.closed:
                tracker.is_broken = True
                if own.protocol > 2:
                    pushes.setdefault(own, []).append((b"tracking-redir-broken", tracker.redirect))
            elif receiver.protocol > 2:
                pushes.setdefault(receiver, []).extend((b"invalidate", keys) for keys in messages)
            elif tracker.redirect and receiver.subscribed:  # RESP2 has no other way to push
                pushes.setdefault(receiver, []).extend((b"message", _CHANNEL, keys) for keys in messages)
        self.messages.clear()
        self.renew()
        for connection, its in pushes.items():
            connection.push(Pushes(its))
        return list(pushes)
