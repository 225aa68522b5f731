"""`Recorder`: turns the changes of one entry into the messages of keyspace notifications."""

from collections.abc import Iterable, Iterator
from typing import Protocol, cast

from raftkv.kv.command import Command
from raftkv.kv.key_events import Event, EventClass, Outcome, Written
from raftkv.kv.notifications import flags
from raftkv.kv.replies import Reply
from raftkv.kv.rows.encoding import HEADER, HEADER_BYTES, STRING, Value, visible_type
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import decode_collection

Message = tuple[bytes, bytes]
"""A channel and what is published there."""


class _Wrapper(Protocol):
    """A command that runs another in a database (`kv.commands.in_database`)."""

    database: int
    command: Command


class Recorder:
    """The `Changes.observer` of an entry while notifications are on. A rollback also removes the messages.

    Args:
        letters: the canonical flags in force before the entry.
    """

    def __init__(self, letters: str) -> None:
        self._letters = letters
        self.messages: list[Message] = []

    def admits_command(self) -> bool:
        """Return True: notifications never change what an entry does."""
        return True

    def applied(self, changes: Changes, command: Command, reply: Reply) -> None:
        """Record the events of `command`, which has made all changes since the last savepoint."""
        database = changes.database
        if command.wraps is not None:
            wrapper = cast("_Wrapper", command)
            database, command = wrapper.database, wrapper.command
        if type(command).events is Command.events:
            return
        preludes: dict[bytes, list[Event]] = {}
        own: dict[bytes, Written] = {}
        for its_database, key, before, after in _written(changes):
            if before is not None and 0 < before.expiry_ms < changes.clock_ms:  # nothing had deleted it yet
                preludes.setdefault(key, []).append(Event(EventClass.EXPIRED, "expired", key, its_database))
                before = None
            if after is not None and (before is None or command.recreates):
                preludes.setdefault(key, []).append(Event(EventClass.NEW, "new", key, its_database))
            if its_database == database and (before is not None or after is not None):
                own[key] = Written(before, after)
        outcome = Outcome(reply, own, changes.to_wall_time(changes.clock_ms))
        self._record(changes, database, _merged(preludes, command.events(outcome)))

    def expired(self, changes: Changes) -> None:
        """Record the events of `kv.apply.expiry.delete_due`, which has made all changes so far."""
        events: list[Event] = []
        for database, key, before, after in _written(changes):
            if before is None:
                continue
            if 0 < before.expiry_ms < changes.clock_ms:
                events.append(Event(EventClass.EXPIRED, "expired", key, database))
            elif after is None or decode_collection(key, after).count < decode_collection(key, before).count:
                events.append(Event(EventClass.HASH, "hexpired", key, database))
                if after is None:
                    events.append(Event(EventClass.GENERIC, "del", key, database))
        self._record(changes, 0, events)

    def consumer_created(self, changes: Changes, key: bytes) -> None:
        """Record that a group of the stream at `key` has gained a consumer."""
        self._record(changes, changes.database, [Event(EventClass.STREAM, "xgroup-createconsumer", key)])

    def _record(self, changes: Changes, selected: int, events: Iterable[Event]) -> None:
        configured = changes.rows.get(flags.FLAGS_ROW)
        letters = self._letters if configured is None else configured.decode("ascii")
        messages, count = self.messages, len(self.messages)
        for event_class, name, key, database in events:
            if event_class in letters:
                number = selected if database is None else database
                if flags.KEYSPACE in letters:
                    messages.append((b"__keyspace@%d__:%b" % (number, key), name.encode()))
                if flags.KEYEVENT in letters:
                    messages.append((b"__keyevent@%d__:%b" % (number, name.encode()), key))

        def undo() -> None:
            del messages[count:]

        if len(messages) > count:
            changes.on_rollback(undo)


def _merged(preludes: dict[bytes, list[Event]], events: Iterable[Event]) -> Iterator[Event]:
    """Yield `events`, with each key's `expired` and `new` before its first one. A rename creates its target first."""
    for event in events:
        for key in list(preludes) if event.name == "rename_from" else (event.key,):
            yield from preludes.pop(key, ())
        yield event
    for rest in preludes.values():
        yield from rest


def _written(changes: Changes) -> list[tuple[int, bytes, Value | None, Value | None]]:
    """Return (database, key, value before, value now) for each value row written since the last savepoint."""
    return [(database, key, _summary(before), _summary(now)) for database, key, before, now in changes.written_values()]


def _summary(row: bytes | None) -> Value | None:
    """Decode a value row, leaving out the data of a string, which may be long."""
    if row is None:
        return None
    kind, _, revision, expiry_ms = HEADER.unpack_from(row)
    kind = visible_type(kind)
    return Value(kind, revision, expiry_ms, b"" if kind == STRING else row[HEADER_BYTES:])
