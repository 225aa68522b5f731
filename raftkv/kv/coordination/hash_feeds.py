"""Change feeds: a bounded history of the fields that changed in a tracked hash. `ReplicatedDict.watch` reads them.

Only a hash that a client has asked to track has a feed, so other hashes cost nothing. Each change has a number from one
counter and names the change before it. A reader's cursor is the last number that it saw, and means the same at every
node. The reader has missed nothing exactly if the next change names its cursor.

A feed also records which hash it describes and how many fields that has. So a command that replaces the whole key, such
as FLUSHALL or COPY, needs no hook: the feed no longer matches, and ends.
"""

from collections.abc import Iterator
from itertools import takewhile
from typing import Final, NoReturn

from msgspec import Struct

from raftkv.kv.coordination import timers
from raftkv.kv.coordination.rows import HASH_CHANGES, HASH_FEEDS, Table, counter, increment, prefix_end, signal, u64
from raftkv.kv.replies import fail
from raftkv.kv.rows.encoding import FEEDS_ROW, HASH, HASH_BYTES
from raftkv.kv.rows.store import Rows
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types import packed
from raftkv.kv.types.collection import PREFIX_BYTES, Collection

TIMER: Final = b"f"
COUNTER: Final = b"change"

LIFETIME_MS: Final = 3_600_000
"""A feed ends this long after a client last asked for it, unless that client gave a lifetime."""
MAX_CHANGES: Final = 10_000
MAX_BYTES: Final = 16 << 20
MAX_CHANGES_PER_ENTRY: Final = 5_000
"""More changes in one log entry end the feed. Recording is not charged to the writer, so this bounds its cost."""

_FIELD_AT: Final = PREFIX_BYTES + HASH_BYTES

PAGE_CHANGES: Final = 1_000
PAGE_BYTES: Final = 2 << 20


class Feed(Struct, array_like=True):
    """A feed holds the changes after `oldest`, up to `newest`. `id` is the cursor with which it began."""

    id: int
    oldest: int
    newest: int
    ends_ms: int
    hash_id: bytes
    fields: int
    changes: int = 0
    size_bytes: int = 0
    entry: int = 0
    entry_changes: int = 0

    def describes(self, collection: Collection | None, fields: int) -> bool:
        """Whether the recorded changes lead to `collection`, which has `fields` fields."""
        return fields == self.fields and (collection is None or not fields or collection.number == self.hash_id)


class Change(Struct, array_like=True):
    """A field's new value, or None if it was deleted."""

    previous: int
    field: bytes
    value: bytes | None

    @property
    def size_bytes(self) -> int:
        """What the change counts towards `MAX_BYTES`."""
        return len(self.field) + len(self.value or b"")


_FEEDS: Final = Table(HASH_FEEDS, Feed)
_CHANGES: Final = Table(HASH_CHANGES, Change)


def signal_for(key: bytes) -> bytes:
    """The signal that a change of the hash `key` raises."""
    return signal(b"hash", key)


def track(changes: Changes, key: bytes, lifetime_ms: int) -> int:
    """Start or renew the feed of the hash `key` for `lifetime_ms`, and return the cursor of its present state."""
    name, collection = _name(changes, key), changes.collection(key, HASH)
    fields = 0 if collection is None else collection.count
    feed = _FEEDS.get(changes, name)
    if feed is not None and not feed.describes(collection, fields):
        _end(changes, name, feed)
        feed = None
    if feed is None:
        start = increment(changes, COUNTER)
        feed = Feed(start, start, start, 0, b"" if collection is None else collection.number, fields)
        _count_feeds(changes, 1)
    else:
        timers.cancel(changes, timers.Clock.LOG, feed.ends_ms, TIMER, name)
    feed.ends_ms = changes.clock_ms + lifetime_ms
    timers.schedule(changes, timers.Clock.LOG, feed.ends_ms, TIMER, name)
    _FEEDS.put(changes, name, feed)
    return feed.newest


def is_tracked(changes: Changes, key: bytes) -> bool:
    """Whether `key` has a feed."""
    return changes.has_feeds and changes.row(HASH_FEEDS + _name(changes, key)) is not None


def record(
    changes: Changes, collection: Collection, field: bytes, value: bytes | None, before: int, after: int
) -> bool:
    """Record a change that takes the hash from `before` to `after` fields. Return whether the hash still has a feed."""
    name = _name(changes, collection.key)
    feed = _FEEDS.get(changes, name)
    if feed is None:
        return False
    feed.entry_changes = feed.entry_changes + 1 if feed.entry == changes.index else 1
    if not feed.describes(collection, before) or feed.entry_changes > MAX_CHANGES_PER_ENTRY:
        _end(changes, name, feed)
        return False
    change = Change(feed.newest, field, value)
    feed.entry, feed.newest = changes.index, increment(changes, COUNTER)
    feed.hash_id, feed.fields = collection.number, after
    feed.changes += 1
    feed.size_bytes += change.size_bytes
    _CHANGES.put(changes, u64(feed.id) + u64(feed.newest), change)
    if feed.changes >= MAX_CHANGES + PAGE_CHANGES or feed.size_bytes > MAX_BYTES + PAGE_BYTES:
        _trim(changes, feed)
    _FEEDS.put(changes, name, feed)
    changes.pushed[signal_for(collection.key)] = None
    return True


def record_deletion(changes: Changes, key: bytes) -> None:
    """Record that every field of the hash `key` is about to be deleted, or end the feed if that is too much to list."""
    collection = changes.collection(key, HASH) if is_tracked(changes, key) else None
    if collection is None:
        return
    if collection.count > MAX_CHANGES_PER_ENTRY:
        end(changes, key)
        return
    left, size = collection.count, 0
    for field, value in _fields(changes, collection):
        size += len(value)
        if size > MAX_BYTES:
            end(changes, key)
        if not record(changes, collection, field, None, left, left - 1):
            return
        left -= 1


def _fields(changes: Changes, collection: Collection) -> Iterator[tuple[bytes, bytes]]:
    """Like `kv.types.hash_set.items`, without charging the writer for them."""
    if collection.packed:
        return zip(*packed.decode(collection.packed, collection.count), strict=True)
    return ((row[_FIELD_AT:], value) for row, value in changes.walk(collection.prefix, collection.end))


def end(changes: Changes, key: bytes) -> None:
    """End the feed of `key`, if it has one. Its readers learn that they may have missed changes."""
    name = _name(changes, key)
    if changes.has_feeds and (feed := _FEEDS.get(changes, name)) is not None:
        _end(changes, name, feed)


def compact(changes: Changes, up_to: int, first: bytes) -> bytes | None:
    """Drop a bounded part of the changes up to the number `up_to`, in the feeds from the name `first` on.

    Returns the name with which to continue, or None at the end.
    """
    rows = size = 0
    for row, value in changes.ordered_rows(HASH_FEEDS + first, prefix_end(HASH_FEEDS)):
        name, feed = row[len(HASH_FEEDS) :], _FEEDS.decode(value)
        rows += 1
        for number, change in takewhile(lambda each: each[0] <= up_to, _after(changes, feed, feed.oldest)):
            if rows >= MAX_CHANGES_PER_ENTRY or size >= MAX_BYTES:
                break
            _drop_oldest(changes, feed, number, change)
            _FEEDS.put(changes, name, feed)
            rows, size = rows + 1, size + change.size_bytes
        if rows >= MAX_CHANGES_PER_ENTRY or size >= MAX_BYTES:
            return name
    return None


def schedule_again(changes: Changes) -> None:
    """Set the timer of every feed, after all timers were dropped."""
    for name, row in changes.stored.scan(HASH_FEEDS, prefix_end(HASH_FEEDS)):
        timers.schedule(changes, timers.Clock.LOG, _FEEDS.decode(row).ends_ms, TIMER, name[len(HASH_FEEDS) :])


def ending_before(stored: Rows, end_ms: int) -> list[tuple[int, bytes]]:
    """The database and key of each feed that ends before `end_ms` on the log's clock."""
    rows = stored.scan(HASH_FEEDS, prefix_end(HASH_FEEDS))
    names = [name[len(HASH_FEEDS) :] for name, row in rows if _FEEDS.decode(row).ends_ms < end_ms]
    return [(name[0], name[1:]) for name in names]


def timer_fired(changes: Changes, due_ms: int, name: bytes) -> None:
    """End a feed that no client has asked for during its lifetime."""
    feed = _FEEDS.get(changes, name)
    if feed is None:
        timers.cancel(changes, timers.Clock.LOG, due_ms, TIMER, name)
    else:
        _end(changes, name, feed)


def read(keys: Keyspace, key: bytes, cursor: int) -> tuple[int, list[Change]]:
    """Return one page of the changes after `cursor`, with the next cursor. Fails with COMPACTED if some are missing."""
    if counter(keys, COUNTER) < cursor:  # this replica is behind the reader
        if keys.rules.has_shards:  # or the cursor is from the group to which the hash has moved, and this redirects
            keys.row(HASH_FEEDS + _name(keys, key))
        return cursor, []
    feed = _FEEDS.get(keys, _name(keys, key))
    if feed is None or not feed.oldest <= cursor <= feed.newest:
        _missed()
    if cursor == feed.newest:
        collection = keys.collection(key, HASH)
        if not feed.describes(collection, 0 if collection is None else collection.count):
            _missed()
        return cursor, []
    found: list[Change] = []
    size = 0
    for number, change in _after(keys, feed, cursor):
        if change.previous != cursor:  # the cursor is from a history that a restore has replaced
            _missed()
        found.append(change)
        cursor, size = number, size + change.size_bytes
        if len(found) >= PAGE_CHANGES or size >= PAGE_BYTES:
            break
    return cursor, found


def _missed() -> NoReturn:
    fail("the changes after this cursor are not available; track the hash and read it again", "COMPACTED")


def _name(keys: Keyspace, key: bytes) -> bytes:
    return bytes([keys.space.number]) + key


def _after(keys: Keyspace, feed: Feed, cursor: int) -> Iterator[tuple[int, Change]]:
    prefix = HASH_CHANGES + u64(feed.id)
    for row, value in keys.ordered_rows(prefix + u64(cursor + 1), prefix + u64(feed.newest + 1)):
        yield int.from_bytes(row[len(prefix) :]), _CHANGES.decode(value)


def _trim(changes: Changes, feed: Feed) -> None:
    """Drop the oldest changes until the feed is within its limits. The newest one always stays."""
    for number, change in _after(changes, feed, feed.oldest):
        if number == feed.newest or (feed.changes <= MAX_CHANGES and feed.size_bytes <= MAX_BYTES):
            return
        _drop_oldest(changes, feed, number, change)


def _drop_oldest(changes: Changes, feed: Feed, number: int, change: Change) -> None:
    _CHANGES.put(changes, u64(feed.id) + u64(number), None)
    feed.oldest, feed.changes, feed.size_bytes = number, feed.changes - 1, feed.size_bytes - change.size_bytes


def _end(changes: Changes, name: bytes, feed: Feed) -> None:
    for number, _ in _after(changes, feed, feed.oldest):
        _CHANGES.put(changes, u64(feed.id) + u64(number), None)
    timers.cancel(changes, timers.Clock.LOG, feed.ends_ms, TIMER, name)
    _FEEDS.put(changes, name, None)
    _count_feeds(changes, -1)
    changes.pushed[signal_for(name[1:])] = None


def _count_feeds(changes: Changes, difference: int) -> None:
    count = int.from_bytes(changes.row(FEEDS_ROW) or b"") + difference
    changes.put_row(FEEDS_ROW, u64(count) if count else None)
    changes.has_feeds = True  # never reset within a batch, so a rollback need not restore it
