"""Decides what a snapshot does to the attributes of a `SyncObj` that its constructor did not create.

A program may add attributes at any time, such as the stop flag of its own thread, and so may a replicated method.

Invariants:
- A restore deletes an attribute only if a replicated method deleted it.
- A restore keeps this process's value of a late attribute that replicated methods cannot have changed: its value is
  immutable, and none of them has assigned it.
- Every other attribute takes the snapshot's value, as in PySyncObj, because a method may have changed it in place.
"""

from collections.abc import Iterable
from typing import Any, Final

Members = dict[str, Any]

NOTES: Final = "_SyncObj__attributes"
"""The snapshot's entry for (local names, deleted names)."""
_IMMUTABLE: Final = (type(None), bool, int, float, complex, str, bytes)
_MISSING: Final = object()


class Attributes:
    """Tracks which of an object's attributes replicated methods have assigned or deleted."""

    def __init__(self) -> None:
        self._replicated: set[str] = set()
        self._deleted: set[str] = set()

    def begin(self, names: Iterable[str]) -> None:
        """Declare the attributes that the constructor has created."""
        self._replicated.update(names)

    def record_call(self, before: Members, after: Members) -> None:
        """Record what a replicated call has done, given copies of the object's attributes."""
        self._deleted |= before.keys() - after.keys()
        for name in after.keys() - self._replicated:
            if before.get(name, _MISSING) is not after[name]:
                self._replicated.add(name)

    def without_local(self, members: Members) -> Members:
        """Return `members` without the late attributes that replicated methods cannot have changed."""
        return {
            name: value for name, value in members.items() if name in self._replicated or type(value) not in _IMMUTABLE
        }

    def for_snapshot(self, members: Members) -> Members:
        """Return `members` with what `restore` needs to know about them."""
        local = members.keys() - self.without_local(members).keys()
        deleted = self._deleted - members.keys()
        return {**members, NOTES: (sorted(local), sorted(deleted))} if local or deleted else members

    def restore(self, attributes: Members, initial: Members, saved: Members) -> None:
        """Update the object's `attributes` from `saved`. Those that an older snapshot lacks become `initial`."""
        local, deleted = saved.pop(NOTES, ((), ()))
        self._deleted = set(deleted) - saved.keys()
        shared = {name: value for name, value in saved.items() if name not in local}
        self._replicated.update(name for name, value in shared.items() if type(value) in _IMMUTABLE)
        kept = {name for name in local if name in attributes and name not in initial}
        restored = {name: value for name, value in (initial | saved).items() if name not in kept | self._deleted}
        attributes.update(restored)  # in one step, because other threads may be reading
        for name in self._deleted:
            attributes.pop(name, None)
