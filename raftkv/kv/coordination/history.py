"""The bounded history of registry events, which watches read with a cursor.

Every revision has at least one event, and the events of a revision are kept, dropped and read together. Every replica
has the same history, so a cursor (the last revision seen) means the same at every node.

A purge drops recent events too. It leaves a `Gap`, which a watch may pass if none of them was in its range.
"""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec import Struct
from xxhash import xxh3_64_intdigest

from raftkv.kv.coordination.rows import HISTORY, HISTORY_EXTENT, HISTORY_GAP, Table, prefix_end, signal, u64
from raftkv.kv.replies import fail
from raftkv.kv.state.keyspace import Changes, Keyspace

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
_GAP_BUCKETS: Final = 4_096
"""So few that a bucket does not reveal an erased key. A machine rule."""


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


class Gap(Struct, array_like=True):
    """`compact` has dropped the revisions after `since`, up to `until`.

    `newest` has the last of them for each hash bucket of their keys and of those keys' directories.
    """

    since: int
    until: int
    newest: dict[int, int]


_GAP: Final = Table(HISTORY_GAP, Gap)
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
    is_at_bound = _bound(state)
    _compact(changes, state, lambda: not exceeds(state, size_bytes) or is_at_bound())
    _EXTENT.put(changes, b"", state)


def compact(changes: Changes, revision: int) -> bool:
    """Drop the revisions up to `revision`, but only as much as `trim` does. Return whether none of them is left."""
    state = extent(changes)
    revision = min(revision, state.revision)
    if state.events and state.compacted < revision:
        gap = _gap(changes, state) or Gap(state.compacted, state.compacted, {})
        for event in _compact(changes, state, _bound(state), revision + 1):
            gap.newest |= dict.fromkeys(map(_bucket, (event.key, *_directories(event.key))), event.mod_revision)
        gap.until = state.compacted
        _GAP.put(changes, b"", gap)
        _EXTENT.put(changes, b"", state)
    return max(state.compacted, 1) >= revision or not state.events


def _gap(keys: Keyspace, state: Extent) -> Gap | None:
    """The gap with which the history begins, unless later revisions have been dropped since."""
    gap = _GAP.get(keys)
    return gap if gap is not None and gap.until == state.compacted else None


def _bucket(name: bytes) -> int:
    return xxh3_64_intdigest(name) % _GAP_BUCKETS


def _missed_nothing(keys: Keyspace, state: Extent, since: int, start: bytes, end: bytes) -> bool:
    """Whether no dropped event after `since` was in the range."""
    gap = _gap(keys, state)
    name = start if end == start + b"\0" else _directory_of(start, end)
    return gap is not None and since >= max(gap.since, gap.newest.get(_bucket(name), 0))


def _bound(state: Extent) -> Callable[[], bool]:
    """A test whether `state` has since lost as much as one entry may drop."""
    least_events, least_bytes = state.events - TRIM_EVENTS, state.size_bytes - TRIM_BYTES
    return lambda: state.events <= least_events or state.size_bytes <= least_bytes


def _compact(changes: Changes, state: Extent, is_done: Callable[[], bool], end: int | None = None) -> list[Event]:
    """Drop and return the oldest revisions until `is_done`, below `end`. By default the newest one stays."""
    dropped = []
    for row, value in changes.ordered_rows(HISTORY + u64(state.compacted + 1), HISTORY + u64(end or state.revision)):
        event = _EVENTS.decode(value)
        if event.mod_revision > state.compacted and is_done():
            break
        changes.put_ordered(row, None)
        state.compacted = event.mod_revision
        state.events -= 1
        state.size_bytes -= _size(event)
        dropped.append(event)
    return dropped


def read(keys: Keyspace, since: int, start: bytes, end: bytes) -> tuple[int, list[Event], bool]:
    """One page of the events after revision `since` whose key is in the range; an empty `end` means no upper bound.

    Returns:
        The next cursor, the events, and whether the history has more.
    """
    state = extent(keys)
    if since < state.compacted and not _missed_nothing(keys, state, since, start, end):
        fail(
            f"revision {since} is too old to watch from: the oldest is {state.compacted}; read the keys again",
            "COMPACTED",
        )
    since = max(since, state.compacted)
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
    """The signal that every event in the range raises."""
    return signal(b"registry", _directory_of(start, end))


def _directory_of(start: bytes, end: bytes) -> bytes:
    """The deepest directory that holds the whole range."""
    return [each for each in _directories(start) if not each or (end and end <= prefix_end(each))][-1]


def _directories(key: bytes) -> list[bytes]:
    """The prefixes of `key` that end with a slash, shortest first, after the empty one. They spare most watches an
    unrelated wake-up."""
    found = [b""]
    for part in key.split(b"/", _SIGNAL_DEPTH)[:-1]:
        found.append(found[-1] + part + b"/")
    return found


def _size(event: Event) -> int:
    return len(event.key) + len(event.value)
