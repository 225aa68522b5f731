"""Decides how a stream goes back without losing later entries, where that is unambiguous.

Entries can only be appended, so the stream is rebuilt. That would lose what its consumer groups do meanwhile, because
a revision does not cover them. So later entries are merged only if no group has been created or used since.
"""

import heapq
from collections.abc import Iterator

from raftkv.backup.history.protocol import Elements, Words
from raftkv.backup.history.values import Entry, Rebuilt, Version, Versions, stream_commands


def count_changes(old: Version, new: Version) -> Elements:
    """Count the entries that `new` gains and loses if `old` takes its place."""
    restored = sum(1 for _ in _lacking(new, old))
    return Elements(restored=restored, deleted=new.length + restored - old.length)


def merge(versions: Versions, new: Version) -> Rebuilt | Elements | None:
    """Return the stream that replaces `new`, or only the counts if it lacks nothing, or None if that is ambiguous."""
    old, _, undo, after, _ = versions
    groups, names = old.groups if old else [], {group.name for group in new.groups}
    if old and not undo and names <= {group.name for group in groups} and not any(_lacking(old, new)):
        return Rebuilt(count_changes(old, new), old.commands)

    def missing() -> Iterator[Entry]:
        return (one for one in _lacking(new, old) if not _has(after, one))

    def staying() -> Iterator[Entry]:
        return (one for one in new.entries() if not (_has(after, one) and not _has(old, one)))

    restored, kept = sum(1 for _ in missing()), sum(1 for _ in staying())
    counts = Elements(restored, deleted=new.length - kept, kept=sum(not _has(old, one) for one in staying()))
    if not restored and not counts.deleted and all(group in new.groups for group in groups):
        return counts
    unused = after.groups if after else groups
    if any(group not in unused for group in new.groups) or any(new.entry(one[0]) for one in missing()):
        return None

    def commands() -> Iterator[Words]:
        headers = [version.header for version in (old, new) if version]
        added = max(restored + kept, *(header.added for header in headers))
        last, deleted = max(header.last for header in headers), max(header.deleted for header in headers)
        return stream_commands(groups, heapq.merge(missing(), staying()), last, added, deleted)

    return Rebuilt(counts, commands)


def _has(version: Version | None, entry: Entry) -> bool:
    return version is not None and version.entry(entry[0]) == entry[1]


def _lacking(version: Version, of: Version | None) -> Iterator[Entry]:
    return (entry for entry in (of.entries() if of else ()) if not _has(version, entry))
