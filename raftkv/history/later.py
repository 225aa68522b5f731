"""Records what has been written since a write that is to be undone.

Comparing states misses a key or element that was added and then removed, such as a job that was queued again and has
finished. So the later entries are replayed, and this observer notes the keys and the elements that they name.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from raftkv.history.selection import DIRECTORIES, Matcher
from raftkv.kv.command import Command
from raftkv.kv.commands import generic, hashes, lists, sets, sorted_sets
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.databases import DATABASES
from raftkv.kv.encoding import STREAM, decode_header
from raftkv.kv.keyspace import Changes, Keyspace


@dataclass(slots=True)
class Written:
    """The later writes to one key: the hashes of the elements that they stored, and whether one deleted the key."""

    elements: set[int] = field(default_factory=set)
    deleted: bool = False

    def __contains__(self, name: bytes) -> bool:
        return hash(name) in self.elements


class LaterWrites:
    """The later writes to the selected keys that may differ between the states `before` and `after` the write."""

    def __init__(self, matcher: Matcher, before: Keyspace, after: Keyspace, index: int) -> None:
        self._matcher = matcher
        self._states = before, after
        self._index = index
        self._keys: list[dict[bytes, Written]] = [{} for _ in range(DATABASES)]
        self._flushed: set[int] = set()

    def of(self, database: int, key: bytes, *, existed: bool) -> Written | None:
        """Return the later writes to `key`, or None. `existed` says whether the write left it in existence."""
        return Written(deleted=True) if existed and database in self._flushed else self._keys[database].get(key)

    def note(self, changes: Changes, command: Command) -> None:
        """Record `command`, which has just been applied."""
        database, command = getattr(command, "database", 0), unwrapped(command)
        if isinstance(command, generic.Clear):
            for flushed in [database] if command.selected_only else range(DATABASES):
                self._flushed.add(flushed)
                for one in self._keys[flushed].values():
                    one.deleted = True
        else:
            for its, key, row, now in changes.written_values():
                was_live = row and not 0 < decode_header(row)[1] < changes.clock_ms
                if (now or was_live) and (key in self._keys[its] or self._matters(its, key)):
                    written = self._keys[its].setdefault(key, Written())
                    written.elements.update(map(hash, _stored_elements(command)))
                    written.deleted |= isinstance(command, generic.Delete | generic.Rename)

    def _matters(self, database: int, key: bytes) -> bool:
        if not self._matcher.covers(database, None if key.startswith(DIRECTORIES) else key):
            return False
        for keys in self._states:
            if keys.database != database:
                keys.select(database)
        old, new = (keys.value(key) for keys in self._states)
        return old != new or (new is not None and (new.revision >= self._index or new.type == STREAM))


def _stored_elements(command: Command) -> Iterable[bytes]:
    match command:
        case hashes.SetFields():
            return command.fields[::2]
        case sets.AddMembers():
            return command.members
        case sorted_sets.AddMembers():
            return (member for member, _ in command.elements)
        case lists.ListPush():
            return command.elements
    return (getattr(command, name) for name in ("field", "member") if hasattr(command, name))
