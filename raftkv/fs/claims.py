"""Decides whether a file that was never closed may still be written to its path.

It may not once the path has been removed, or something has been moved or copied there. A file is invisible until its
commit, so the tree cannot show all of that. The operations of its own file system therefore report to its `Claim`, and
those of other clients are recognised by the entry at the commit. That does not show whether the old file was removed or
only moved aside, so every file system of this process reports the latter.

An append replaces nothing, so it survives a copy, as on a local disk. It also survives what other clients do, because
the entry does not show whether they have removed a log or rotated it.
"""

import itertools
import weakref
from collections.abc import Mapping, Set

from raftkv.fs.layout import Entry
from raftkv.fs.paths import lineage

serials = itertools.count(1)
"""Orders the opening of files and the start of operations."""


class Displaced(OSError):
    """A file that was never closed has lost its path."""


class Claim:
    """The claim of an open file to `path`, which had the entry `found`. `within` is its transaction, or None."""

    def __init__(self, store: object, path: str, found: Entry | None, within: object, *, appends: bool) -> None:
        self.store, self.path, self.found, self.within = store, path, found, within
        self.appends = appends
        self.serial = next(serials)
        self.revoked = False
        _claims[self.serial] = self

    def check(self, current: Entry | None) -> None:
        """Raise `Displaced` if the path, whose entry is now `current`, was removed or was the target of mv or copy."""
        if current is None:
            is_displaced = self.found is not None
        else:
            is_displaced = current.placed_ns not in (0, self.found.placed_ns if self.found else 0)
        if self.revoked or (is_displaced and not self.appends):
            raise Displaced


_claims = weakref.WeakValueDictionary[int, Claim]()


def report(
    store: object,
    serial: int,
    displaced: Set[str],
    copied_to: Set[str],
    moved_away: Mapping[str, Entry],
    within: object = None,
) -> None:
    """Update the claims that are older than the operation `serial`. If it is `within` a transaction, only that one's."""
    if not displaced and not copied_to and not moved_away:
        return
    for reference in _claims.valuerefs():
        claim = reference()
        if claim is None or claim.serial > serial or within not in (None, claim.within):
            continue
        if claim.store is not store:  # it may be in another cluster, whose entry differs
            if moved_away.get(claim.path) == claim.found:
                claim.found = None
        elif not displaced.isdisjoint(lineage(claim.path)) or (claim.path in copied_to and not claim.appends):
            claim.revoked = True
        elif claim.path in moved_away:
            claim.found = None
