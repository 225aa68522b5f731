"""`Outbox`: collects invalidations, and pushes them in the form that their receiver's protocol needs.

The *null invalidation* empties a client's whole cache. Some libraries ignore it, so it never replaces named keys.
The server disconnects a client that does not read its pushes.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from raftkv.kv.replies import Pushes, Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.tracking.tracker import Tracker

_CHANNEL: Final = b"__redis__:invalidate"


class Outbox:
    """The invalidations for the `connections` of one node."""

    def __init__(self, connections: Mapping[int, Connection]) -> None:
        self._connections = connections
        self.messages: dict[Tracker, list[list[Reply] | None]] = {}
        """The keys of each message, or None for all keys."""

    def add(self, tracker: Tracker, keys: Sequence[bytes]) -> None:
        """Invalidate `keys`, in one message."""
        if keys:
            self.messages.setdefault(tracker, []).append([*keys])

    def add_missing(self, tracker: Tracker, keys: list[bytes]) -> None:
        """Invalidate each of `keys`, unless a message that has not been pushed names it."""
        named = {key for message in self.messages.get(tracker, ()) for key in message or ()}
        for key in dict.fromkeys(keys):
            if key not in named:
                self.add(tracker, [key])

    def add_all(self, tracker: Tracker) -> None:
        """Invalidate all keys."""
        messages = self.messages.setdefault(tracker, [])
        if messages[-1:] != [None]:
            messages.append(None)

    def add_after_null(self, tracker: Tracker, keys: Sequence[bytes]) -> None:
        """Invalidate all keys, and name `keys` in the one message that follows the null.

        redis-py before 8.2 recurses for each push, so the messages must be few. But it also fails on a message that
        names two keys of one cached reply, so its cache must have just been emptied.
        """
        if not keys:
            return
        match self.messages.get(tracker):
            case [*_, None, list() as named]:
                named.extend(keys)
            case _:
                self.add_all(tracker)
                self.add(tracker, keys)

    def push(self, trackers: Iterable[Tracker]) -> list[Connection]:
        """Queue the messages of `trackers` after the replies that are ready. Return the connections that get them."""
        pushes: dict[Connection, list[Sequence[Reply]]] = {}
        for tracker in trackers:
            messages = self.messages.pop(tracker)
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
        for connection, its in pushes.items():
            connection.push(Pushes(its))
        return list(pushes)
