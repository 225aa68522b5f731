"""Records what has been written since a write that is to be undone.

Comparing states misses a key or element that was added and then removed, such as a job that was queued again and has
finished, and a removal that found nothing because of the mistake. So the later entries are replayed, and this observer
notes the keys and the elements that they name. No command is run against any other state than the one that it met.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from raftkv.backup.history import removals
from raftkv.backup.history.removals import Removed
from raftkv.backup.history.selection import DIRECTORIES, Matcher
from raftkv.kv.command import Command
from raftkv.kv.commands import databases, generic, hash_combined, hashes, lists, sets, sorted_sets
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.rows.encoding import STREAM, Value, decode_header, visible_type
from raftkv.kv.state.keyspace import Changes, Keyspace

MAX_EXPIRY_COPIES = 16
"""Keys that a mistaken TTL has deleted at more different times than this are left alone, if they were written before."""

_ZADD_XX: Final = 2
"""The bit of that option in a logged ZADD."""

_Header = tuple[int, int]
"""The type of a key that exists, and its expiry or 0."""


@dataclass(slots=True)
class Written:
    """The later writes to one key.

    Attributes:
        elements: how often they stored each element, by its hash.
        removed: the elements that they removed by name.
        deleted: one of them deleted or replaced the key, or would perhaps have done so without the mistake.
        is_settled: the key was removed after the mistake's effect on it, so it is as it would be without the mistake.
        expiry_ms: what the last one that set a TTL made it, on the log's clock; 0 for never.
    """

    elements: Counter[int] = field(default_factory=Counter)
    removed: Removed | None = None
    deleted: bool = False
    is_settled: bool = False
    expiry_ms: int | None = None

    def __contains__(self, name: bytes) -> bool:
        return hash(name) in self.elements


class LaterWrites:
    """The later writes to the selected keys that may differ between the states `before` and `after` the write.

    Pass each command to `note`, and call `advance` after each entry. `copy_state` copies the replayed state.
    """

    def __init__(
        self, matcher: Matcher, before: Keyspace, after: Keyspace, index: int, copy_state: Callable[[], Keyspace]
    ) -> None:
        self._matcher = matcher
        self._states = before, after
        self._index = index
        self._copy_state = copy_state
        self._keys: list[dict[bytes, Written]] = [{} for _ in range(DATABASES)]
        self._noted: list[Callable[[], None]] = []
        self._clock_ms = after.clock_ms
        self._expiring: list[tuple[int, int, bytes]] = []
        """A heap of the keys that have later writes and the TTL that the mistake gave them."""
        self._copies = 0
        self.flushed: set[int] = set()
        """The databases that have been flushed or swapped."""
        self.expired: dict[tuple[int, bytes], Keyspace | None] = {}
        """For each such key that has expired, the state just before that, if a copy was kept. `of` has the rest."""

    def of(self, database: int, key: bytes) -> Written | None:
        """Return the later writes to `key`, or None."""
        written = self._keys[database].get(key)
        if database in self.flushed:
            written = written or Written()
            written.deleted = True
        return written and self._unless_expired(written)

    def note(self, changes: Changes, command: Command) -> None:
        """Remember `command`, which has just been applied, unless its transaction or script is rolled back."""
        database, command, count = getattr(command, "database", 0), unwrapped(command), len(self._noted)
        is_wholesale = isinstance(command, generic.Clear | databases.SwapDatabases)
        rows = [
            (its, key, _live(before, changes), _live(now, changes))
            for its, key, before, now in (() if is_wholesale else changes.written_values())
        ]
        gone, kind = removals.removed_keys(command, changes), removals.removes_elements_of(command, changes)
        self._noted.append(lambda: self._record(database, command, rows, gone, kind))
        changes.on_rollback(lambda: self._noted.__delitem__(slice(count, None)))

    def advance(self, clock_ms: int) -> None:
        """Record the commands of the last entry, and go on to `clock_ms`: the time of the next one, or the present."""
        for record in self._noted:
            record()
        self._noted.clear()
        self._clock_ms, state = max(self._clock_ms, clock_ms), None
        while self._expiring and self._expiring[0][0] < clock_ms:
            _, database, key = heapq.heappop(self._expiring)
            written = self.of(database, key)
            if written and written.expiry_ms is None and not (written.deleted or written.is_settled):
                if state is None and self._copies < MAX_EXPIRY_COPIES:
                    state, self._copies = self._copy_state(), self._copies + 1
                self.expired[database, key] = state
                del self._keys[database][key]

    def _record(
        self,
        database: int,
        command: Command,
        rows: list[tuple[int, bytes, _Header | None, _Header | None]],
        gone: Iterable[bytes],
        removes_from: int | None,
    ) -> None:
        if isinstance(command, generic.Clear):
            self.flushed.update([database] if command.selected_only else range(DATABASES))
        elif isinstance(command, databases.SwapDatabases):
            self.flushed.update((command.first, command.second))
        changed = set()
        for its, key, before, now in rows:
            if (before or now) and (written := self._written(its, key)):
                changed.add((its, key))
                self._record_change(its, key, written, command, before, now)
        for key in gone:
            if written := self._written(database, key):
                written.deleted = True
                written.is_settled |= (database, key) not in changed
        if isinstance(named := getattr(command, "key", None), bytes) and self._matters(database, named):
            if removes_from is not None:
                self._record_removal(database, named, command, removes_from)
            elif not rows:
                self._record_without_effect(database, named, command)

    def _record_change(
        self, database: int, key: bytes, written: Written, command: Command, before: _Header | None, now: _Header | None
    ) -> None:
        written.elements.update(map(hash, _stored_elements(command)))
        old, _ = self._values(database, key)
        written.deleted |= command.replaces or bool(old and now and now[0] != old.type)
        if now and now[1] != (before[1] if before else 0):
            written.expiry_ms = now[1]

    def _record_removal(self, database: int, key: bytes, command: Command, kind: int) -> None:
        old, _ = self._values(database, key)
        if old and old.type == kind and (written := self._written(database, key)):
            written.removed = written.removed or Removed()
            written.removed.add(command)

    def _record_without_effect(self, database: int, key: bytes, command: Command) -> None:
        """Record the few other commands that count although they changed nothing."""
        old, after = self._values(database, key)
        is_known = key in self._keys[database]
        is_removal = bool(old and removals.removes_value(command, old))
        stores = isinstance(command, sets.AddMembers | sets.MoveMember | hashes.SetFields) or (
            isinstance(command, sorted_sets.AddMembers) and not command.options & _ZADD_XX
        )
        persists = isinstance(command, generic.Persist) and bool(after or is_known)
        moves = isinstance(command, databases.Move)
        if (is_removal or stores or persists or moves) and (written := self._written(database, key)):
            written.elements.update(map(hash, _stored_elements(command)))
            written.deleted |= is_removal or moves
            written.is_settled |= is_removal and not (after or is_known)
            written.expiry_ms = 0 if persists else written.expiry_ms

    def _written(self, database: int, key: bytes) -> Written | None:
        """Return the record of `key`, which is created if necessary; or None if the key does not matter."""
        if (written := self._keys[database].get(key)) is not None:
            return self._unless_expired(written)
        if not self._matters(database, key):
            return None
        old, after = self._values(database, key)
        if after and after.expiry_ms >= self._clock_ms and after.expiry_ms != (old.expiry_ms if old else 0):
            heapq.heappush(self._expiring, (after.expiry_ms, database, key))
        return self._keys[database].setdefault(key, Written())

    def _unless_expired(self, written: Written) -> Written:
        """A TTL that was set later deletes the key with or without the mistake."""
        written.is_settled |= 0 < (written.expiry_ms or 0) < self._clock_ms
        return written

    def _matters(self, database: int, key: bytes) -> bool:
        if key in self._keys[database]:
            return True
        if not self._matcher.covers(database, None if key.startswith(DIRECTORIES) else key):
            return False
        old, new = self._values(database, key)
        return old != new or (new is not None and (new.revision >= self._index or new.type == STREAM))

    def _values(self, database: int, key: bytes) -> tuple[Value | None, Value | None]:
        before, after = self._states
        for keys in self._states:
            if keys.database != database:
                keys.select(database)
        return before.value(key), after.value(key)


def _live(row: bytes | None, keys: Keyspace) -> _Header | None:
    if not row:
        return None
    kind, expiry_ms = decode_header(row)
    return None if 0 < expiry_ms < keys.clock_ms else (visible_type(kind), expiry_ms)


def _stored_elements(command: Command) -> Iterable[bytes]:
    match command:
        case hashes.SetFields() | hash_combined.SetFieldsWith():
            return command.fields[::2]
        case sets.AddMembers():
            return command.members
        case sorted_sets.AddMembers():
            return (member for member, _ in command.elements)
        case lists.ListPush():
            return command.elements
    return (getattr(command, name) for name in ("field", "member") if hasattr(command, name))
