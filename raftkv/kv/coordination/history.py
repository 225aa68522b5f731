"""The bounded history of registry events, which watches read with a cursor.

Every revision has at least one event, and the events of a revision are kept, dropped and read together. Every replica
has the same history, so a cursor (the last revision seen) means the same at every node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.coordination.rows import HISTORY, HISTORY_EXTENT, Table, prefix_end, signal, u64
from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.replies import fail

MAX_EVENTS: Final = 100_000
MAX_BYTES: Final = 64 << 20

PAGE_EVENTS: Final = 1_000
PAGE_BYTES: Final = 2 << 20
"""One read ends with the revision in which it has visited this many events or bytes."""

PROGRESS: Final = signal(b"progress")
"""Wakes every watch after each page of events, so that the cursor of a watch on quiet keys does not fall out of the
history."""

TRIM_EVENTS: Final = 5_000
TRIM_BYTES: Final = 16 << 20
"""One `trim` ends with the revision in which it has dropped this many events or bytes."""

_ROW_BYTES: Final = 48
"""What `trim` counts for an event beside its key and value."""

_SIGNAL_DEPTH: Final = 4


class Event(Struct, array_like=True):
    """A put or a delete. A delete has version 0, and nothing but its key and its revision."""

    key: bytes
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


class Extent(Struct, array_like=True):
    """The history holds the revisions after `compacted`, up to `revision`. An empty registry is at revision 1, as in
    etcd."""

    revision: int = 1
    compacted: int = 0
    events: int = 0
    size_bytes: int = 0
    page_events: int = 0
    page_bytes: int = 0


_EXTENT: Final = Table(HISTORY_EXTENT, Extent)
_EVENTS: Final = Table(HISTORY, Event)


def extent(keys: Keyspace) -> Extent:
    """The current revision, and how far back the history goes."""
    return _EXTENT.get(keys) or Extent()


def append(changes: Changes, events: Sequence[Event]) -> int:
    """Record `events` as the next revision, if there are any, and wake their watches. Returns the current revision."""
    state = extent(changes)
    if not events:
        return state.revision
    state.revision += 1
    for position, event in enumerate(events):
        _EVENTS.put(changes, u64(state.revision) + u64(position), event)
        for directory in _directories(event.key):
            changes.pushed[signal(b"registry", directory)] = None
    size = sum(map(_size, events))
    state.events += len(events)
    state.size_bytes += size
    state.page_events += len(events)
    state.page_bytes += size
    if state.page_events >= PAGE_EVENTS or state.page_bytes >= PAGE_BYTES:
        changes.pushed[PROGRESS] = None
        state.page_events = state.page_bytes = 0
        _compact(changes, state, lambda: state.events <= MAX_EVENTS and state.size_bytes <= MAX_BYTES)
    _EXTENT.put(changes, b"", state)
    return state.revision


def exceeds(state: Extent, size_bytes: int) -> bool:
    """Whether the history is larger than `size_bytes`, and has a revision to drop. The first with events is 2."""
    return state.size_bytes + _ROW_BYTES * state.events > size_bytes and max(state.compacted, 1) + 1 < state.revision


def trim(changes: Changes, size_bytes: int) -> None:
    """Drop the oldest revisions while the history exceeds `size_bytes`, but only a bounded amount."""
    state = extent(changes)
    if not exceeds(state, size_bytes):
        return
    least_events, least_bytes = state.events - TRIM_EVENTS, state.size_bytes - TRIM_BYTES

    def is_done() -> bool:
        return not exceeds(state, size_bytes) or state.events <= least_events or state.size_bytes <= least_bytes

    _compact(changes, state, is_done)
    _EXTENT.put(changes, b"", state)


def _compact(changes: Changes, state: Extent, is_done: Callable[[], bool]) -> None:
    """Drop the oldest revisions until `is_done`. The newest one always stays."""
    for row, value in changes.ordered_rows(HISTORY + u64(state.compacted + 1), HISTORY + u64(state.revision)):
        event = _EVENTS.decode(value)
        if event.mod_revision > state.compacted and is_done():
            return
        changes.put_ordered(row, None)
        state.compacted = event.mod_revision
        state.events -= 1
        state.size_bytes -= _size(event)


def read(keys: Keyspace, since: int, start: bytes, end: bytes) -> tuple[int, list[Event], bool]:
    """One page of the events after revision `since` whose key is in the range; an empty `end` means no upper bound.

    Returns:
        The next cursor, the events, and whether the history has more.
    """
    state = extent(keys)
    if since < state.compacted:
        fail(
            f"revision {since} is too old to watch from: the oldest is {state.compacted}; read the keys again",
            "COMPACTED",
        )
    if since >= state.revision:
        return since, [], False
    found: list[Event] = []
    cursor, visited, size = since, 0, 0
    for _, value in keys.ordered_rows(HISTORY + u64(since + 1), prefix_end(HISTORY)):
        event = _EVENTS.decode(value)
        if event.mod_revision > cursor and (visited >= PAGE_EVENTS or size >= PAGE_BYTES):
            return cursor, found, True
        cursor, visited, size = event.mod_revision, visited + 1, size + len(value)
        if start <= event.key and (not end or event.key < end):
            found.append(event)
    return state.revision, found, False


def signal_for(start: bytes, end: bytes) -> bytes:
    """The signal that every event in the range raises: that of the deepest directory that holds the whole range."""
    holding = [each for each in _directories(start) if not each or (end and end <= prefix_end(each))]
    return signal(b"registry", holding[-1])


def _directories(key: bytes) -> list[bytes]:
    """The prefixes of `key` that end with a slash, shortest first, after the empty one. They spare most watches an
    unrelated wake-up."""
    found = [b""]
    for part in key.split(b"/", _SIGNAL_DEPTH)[:-1]:
        found.append(found[-1] + part + b"/")
    return found


def _size(event: Event) -> int:
    return len(event.key) + len(event.value)
