"""The keyspace events that a write causes. Each `Write` derives its own from an `Outcome`, in its method `events`.

The names, order and conditions of events are those of Redis 7.0. `kv.notifications` turns them into messages.
"""

import enum
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from raftkv.kv.replies import Reply
from raftkv.kv.rows.encoding import Value


class EventClass(enum.StrEnum):
    """A class of events, with its letter in `notify-keyspace-events`."""

    GENERIC = "g"
    STRING = "$"
    LIST = "l"
    SET = "s"
    HASH = "h"
    SORTED_SET = "z"
    EXPIRED = "x"
    STREAM = "t"
    NEW = "n"


class Event(NamedTuple):
    """One event. `database` is None for the command's own."""

    event_class: EventClass
    name: str
    key: bytes
    database: int | None = None


Events = Iterable[Event]


class Written(NamedTuple):
    """The value of a key before and after a command wrote it; None if it was missing or expired."""

    before: Value | None
    after: Value | None


class Outcome(NamedTuple):
    """What a successful command did: its reply, and the keys that it wrote in its own database, in order."""

    reply: Reply
    written: Mapping[bytes, Written]
    wall_ms: int
    """The time of its entry, as clients see it."""

    def edited(self, event_class: EventClass, name: str, only: bytes | None = None) -> Iterator[Event]:
        """Yield the events of a change in place: `name` for each written key, then `del` if that emptied it.

        With `only`, other keys are left out.
        """
        for key, (_, after) in self.written.items():
            if only is None or key == only:
                yield Event(event_class, name, key)
                if after is None:
                    yield Event(EventClass.GENERIC, "del", key)

    def stored(self, event_class: EventClass, name: str) -> Iterator[Event]:
        """Yield the events of a command that either sets a key or deletes it: `name` or `del` for each written key."""
        for key, (before, after) in self.written.items():
            if after is not None:
                yield Event(event_class, name, key)
            elif before is not None:
                yield Event(EventClass.GENERIC, "del", key)

    def deleted(self) -> Iterator[Event]:
        """Yield `del` for each written key."""
        return self.stored(EventClass.GENERIC, "del")
