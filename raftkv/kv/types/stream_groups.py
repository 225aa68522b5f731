"""The rows of a stream's consumer groups: their consumers and their pending entries lists (PELs).

Under the prefix of the stream's collection, next to the rows of `kv.types.stream`::

    gn  group name                      ->  group ID (12), last, first (ms u64, sequence u64 each),
                                            read i64, consumers u64, pending u64
    gr  group (12), c, consumer name    ->  consumer ID (12)
    gr  group (12), s, consumer (12)    ->  seen_ms u64, pending u64, name
    gr  group (12), p, entry ID (16)    ->  consumer (12), delivered_ms u64, deliveries u64
    gr  group (12), q, consumer (12), entry ID (16)   ->  (empty)

Invariants:

* A pending entry has one row in its group's PEL (p) and one in its consumer's (q), even if the stream no longer has the
  entry.
* No entry before `first` is pending. Scans start there, so the tombstones of acknowledged entries cost nothing.
* Group and consumer IDs are never reused, so a new group never inherits the rows of a destroyed one.
* `Collection.first` counts the rows of all groups, so that copying or deleting the stream misses none.

Functions that change a group leave `save_group` to the caller. As in Redis, such changes do not trigger WATCH.
"""

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from raftkv.kv.arguments import INT64_MAX
from raftkv.kv.rows.encoding import raise_truncated
from raftkv.kv.state.keyspace import FEW_ELEMENTS, Changes, Keyspace
from raftkv.kv.types.collection import Collection, prefix_end
from raftkv.kv.types.stream import GREATEST_ID, LEAST_ID, Id, Stream, own_rows

UNKNOWN: Final = -1
"""The value of `Group.read` when the number of entries read cannot be determined."""

_NAMES: Final = b"gn"
_ROWS: Final = b"gr"
_CONSUMER_NAMES: Final = b"c"
_CONSUMERS: Final = b"s"
_PENDING: Final = b"p"
_OWNED: Final = b"q"

_ROWS_PER_CONSUMER: Final = 2
_ROWS_PER_PENDING: Final = 2

_STEPS_PER_REMOVAL: Final = 5
"""Steps (`kv.limits.cost_limits`) charged for removing one pending entry."""

_group = struct.Struct(">12sQQQQqQQ")
_consumer = struct.Struct(">QQ")
_pending = struct.Struct(">12sQQ")
_id = struct.Struct(">QQ")


class Pending(NamedTuple):
    """A delivered but unacknowledged entry: its consumer's ID, the time of its last delivery, and its
    delivery count."""

    consumer: bytes
    delivered_ms: int
    deliveries: int


class Consumer:
    """A consumer: its ID, its name, when it was last seen, and how many entries are pending for it."""

    __slots__ = ("name", "number", "pending", "seen_ms")

    def __init__(self, number: bytes, name: bytes, seen_ms: int, pending: int) -> None:
        self.number = number
        self.name = name
        self.seen_ms = seen_ms
        self.pending = pending


class Group:
    """A consumer group.

    Args:
        stream: its stream.
        name: its name.
        row: its stored row.
    """

    __slots__ = (
        "changed",
        "consumers",
        "counted",
        "first",
        "gone",
        "last",
        "name",
        "number",
        "pending",
        "prefix",
        "read",
        "stream",
    )

    def __init__(self, stream: Stream, name: bytes, row: bytes) -> None:
        if len(row) != _group.size:
            raise_truncated(row)
        self.stream = stream
        self.name = name
        number, *numbers, read, consumers, pending = _group.unpack(row)
        self.number: bytes = number
        self.read: int = read
        self.consumers: int = consumers
        self.pending: int = pending
        self.last: Id = (numbers[0], numbers[1])
        """The last delivered ID."""
        self.first: Id = (numbers[2], numbers[3])
        """The smallest ID that may be pending."""
        self.prefix = stream.collection.prefix + _ROWS + self.number
        self.counted = self.rows
        """How many of the group's rows `Collection.first` currently includes."""
        self.gone = False
        """Whether the first pending entry may have been removed since the last save."""
        self.changed: dict[bytes, Consumer] = {}
        """The consumers changed since the last save, by ID."""

    @property
    def rows(self) -> int:
        """The number of rows of the group."""
        return 1 + _ROWS_PER_CONSUMER * self.consumers + _ROWS_PER_PENDING * self.pending


# Groups


def find_group(keys: Keyspace, stream: Stream, name: bytes) -> Group | None:
    """Return the group `name`, or None."""
    row = keys.row(stream.collection.prefix + _NAMES + name)
    return None if row is None else Group(stream, name, row)


def all_groups(keys: Keyspace, stream: Stream) -> Iterator[Group]:
    """Iterate over the groups of a stream, ordered by name."""
    start = stream.collection.prefix + _NAMES
    for name, row in keys.elements(start, prefix_end(start)):
        yield Group(stream, name[len(start) :], row)


def create_group(changes: Changes, stream: Stream, name: bytes, last: Id, read: int) -> Group:
    """Create a new group in a stream that has been saved. The group will receive the entries after `last`."""
    row = _group.pack(changes.new_number(), *last, *LEAST_ID, read, 0, 0)
    changes.put_element(stream.collection, stream.collection.prefix + _NAMES + name, row)
    stream.collection.first += 1
    changes.keep(stream.collection)
    return Group(stream, name, row)


def destroy_group(changes: Changes, group: Group) -> None:
    """Delete a group with its consumers and pending entries, at a bounded cost."""
    collection = group.stream.collection
    changes.put_element(collection, collection.prefix + _NAMES + group.name, None)
    start, end = group.prefix, prefix_end(group.prefix)
    if group.rows > FEW_ELEMENTS:
        changes.drop_range(collection, start, end)
    else:
        for name, _ in list(changes.elements(start, end)):
            changes.put_element(collection, name, None)
    collection.first -= group.counted
    changes.keep(collection)


def save_group(changes: Changes, group: Group) -> None:
    """Write the changes to a group and its consumers.

    Raises:
        CommandError: the consumers' names are so long that the budget for rewriting is exhausted.
    """
    collection = group.stream.collection
    for consumer in group.changed.values():
        name = group.prefix + _CONSUMERS + consumer.number
        changes.budget.write(name, len(consumer.name))
        changes.put_element(collection, name, _consumer.pack(consumer.seen_ms, consumer.pending) + consumer.name)
    group.changed.clear()
    if group.gone:
        group.first = next((entry_id for entry_id, _ in pending(changes, group, group.first, GREATEST_ID)), LEAST_ID)
        group.gone = False
    row = _group.pack(group.number, *group.last, *group.first, group.read, group.consumers, group.pending)
    changes.put_element(collection, collection.prefix + _NAMES + group.name, row)
    collection.first += group.rows - group.counted
    group.counted = group.rows
    changes.keep(collection)


def all_rows(changes: Changes, collection: Collection) -> Iterator[tuple[bytes, bytes]]:
    """Yield all rows of a stream and its groups, skipping those that a pending range deletion of this batch covers.

    Raises:
        CommandError: during the iteration, when the budget is exhausted.
    """
    yield from own_rows(changes, collection)
    names = collection.prefix + _NAMES
    for name, row in changes.elements(names, prefix_end(names)) if collection.first else ():
        yield name, row
        prefix = collection.prefix + _ROWS + row[: len(collection.number)]
        yield from changes.elements(prefix, prefix_end(prefix))


# Consumers


def find_consumer(keys: Keyspace, group: Group, name: bytes) -> Consumer | None:
    """Return the consumer `name`, or None."""
    number = keys.row(group.prefix + _CONSUMER_NAMES + name)
    return None if number is None else consumer_at(keys, group, number)


def consumer_at(keys: Keyspace, group: Group, number: bytes) -> Consumer:
    """Return the consumer with the ID `number`, including unsaved changes."""
    known = group.changed.get(number)
    if known is not None:
        return known
    row = keys.long_row(group.prefix + _CONSUMERS + number) or b""
    if len(row) < _consumer.size:
        raise_truncated(row)
    return Consumer(number, row[_consumer.size :], *_consumer.unpack_from(row))


def all_consumers(keys: Keyspace, group: Group) -> Iterator[Consumer]:
    """Iterate over the consumers of a group, ordered by name."""
    start = group.prefix + _CONSUMER_NAMES
    for _, number in keys.elements(start, prefix_end(start)):
        yield consumer_at(keys, group, number)


def create_consumer(changes: Changes, group: Group, name: bytes) -> Consumer:
    """Create a consumer, which must not exist yet."""
    made = Consumer(changes.new_number(), name, changes.clock_ms, 0)
    changes.put_element(group.stream.collection, group.prefix + _CONSUMER_NAMES + name, made.number)
    if changes.observer is not None:
        changes.observer.consumer_created(changes, group.stream.collection.key)
    group.consumers += 1
    group.changed[made.number] = made
    return made


def touch_consumer(changes: Changes, group: Group, name: bytes) -> Consumer:
    """Return the consumer `name`, creating it if necessary, and update the time at which it was last seen."""
    found = find_consumer(changes, group, name)
    if found is None:
        return create_consumer(changes, group, name)
    found.seen_ms = changes.clock_ms
    group.changed[found.number] = found
    return found


def delete_consumer(changes: Changes, group: Group, consumer: Consumer) -> None:
    """Delete a consumer and its pending entries.

    Raises:
        CommandError: it has too many pending entries.
    """
    collection = group.stream.collection
    area = group.prefix + _OWNED + consumer.number
    names = [name for name, _ in changes.elements(area, prefix_end(area))] if consumer.pending else []
    changes.budget.step(_STEPS_PER_REMOVAL * len(names))
    for name in names:
        changes.put_element(collection, _pending_row(group, _id_at(name)), None)
        changes.put_element(collection, name, None)
    group.pending -= len(names)
    group.gone = True
    changes.put_element(collection, group.prefix + _CONSUMER_NAMES + consumer.name, None)
    changes.put_element(collection, group.prefix + _CONSUMERS + consumer.number, None)
    group.changed.pop(consumer.number, None)
    group.consumers -= 1


# Pending entries


def find_pending(keys: Keyspace, group: Group, entry_id: Id) -> Pending | None:
    """Return the PEL record of `entry_id`, or None if it is not pending."""
    row = keys.row(_pending_row(group, entry_id)) if group.pending else None
    return None if row is None else _decode(row)


def pending(
    keys: Keyspace, group: Group, start: Id, end: Id, *, backwards: bool = False
) -> Iterator[tuple[Id, Pending]]:
    """Iterate over a group's pending entries with start <= ID <= end, ascending or descending.

    Stops after the last pending entry: finding the next row may mean skipping many tombstones.
    """
    start = max(start, group.first)
    if not group.pending or start > end:
        return
    found = keys.elements(_pending_row(group, start), _pending_row(group, end) + b"\0", backwards=backwards)
    for name, row in islice(found, group.pending):
        yield _id_at(name), _decode(row)


def owned(keys: Keyspace, group: Group, consumer: Consumer, start: Id, end: Id) -> Iterator[tuple[Id, Pending]]:
    """Like `pending`, for one consumer."""
    start = max(start, group.first)
    if not consumer.pending or start > end:
        return
    area = group.prefix + _OWNED + consumer.number
    for name, _ in islice(keys.elements(area + _id.pack(*start), area + _id.pack(*end) + b"\0"), consumer.pending):
        entry_id = _id_at(name)
        yield entry_id, _decode(keys.row(_pending_row(group, entry_id)) or b"")


def deliver(
    changes: Changes, group: Group, consumer: Consumer, entry_id: Id, before: Pending | None, now: Pending
) -> None:
    """Make `entry_id` pending for `consumer`. `before` is its previous PEL record and `now` the new one."""
    if before is not None and before.consumer != consumer.number:
        release(changes, group, entry_id, before)
        before = None
    if before is None:
        group.first = min(group.first, entry_id) if group.pending else entry_id
        group.pending += 1
        consumer.pending += 1
        group.changed[consumer.number] = consumer
        changes.put_element(group.stream.collection, group.prefix + _OWNED + consumer.number + _id.pack(*entry_id), b"")
    row = _pending.pack(consumer.number, now.delivered_ms, min(now.deliveries, INT64_MAX))
    changes.put_element(group.stream.collection, _pending_row(group, entry_id), row)


def release(changes: Changes, group: Group, entry_id: Id, before: Pending) -> None:
    """Remove `entry_id`, whose PEL record is `before`, from the pending entries."""
    consumer = consumer_at(changes, group, before.consumer)
    consumer.pending -= 1
    group.changed[consumer.number] = consumer
    group.pending -= 1
    group.gone |= entry_id == group.first
    changes.put_element(group.stream.collection, _pending_row(group, entry_id), None)
    changes.put_element(group.stream.collection, group.prefix + _OWNED + consumer.number + _id.pack(*entry_id), None)


def _pending_row(group: Group, entry_id: Id) -> bytes:
    return b"".join((group.prefix, _PENDING, _id.pack(*entry_id)))


def _id_at(name: bytes) -> Id:
    """Return the entry ID at the end of a row key."""
    ms, sequence = _id.unpack_from(name, len(name) - _id.size)
    return ms, sequence


def _decode(row: bytes) -> Pending:
    if len(row) != _pending.size:
        raise_truncated(row)
    return Pending(*_pending.unpack(row))


# Read counters and lag


def entries_read(stream: Stream, entry_id: Id) -> int:
    """Return how many entries had been added to the stream up to `entry_id`, or `UNKNOWN`.

    Deletions from the middle make this unknowable, because only the greatest deleted ID is recorded.
    """
    if not stream.added:
        return 0
    if not stream.length and entry_id <= stream.last:
        return stream.added
    if entry_id == stream.last:
        return stream.added
    if entry_id > stream.last or (stream.deleted != LEAST_ID and stream.deleted >= stream.first):
        return UNKNOWN
    if entry_id < stream.first:
        return stream.added - stream.length
    return stream.added - stream.length + 1 if entry_id == stream.first else UNKNOWN


def has_gaps(stream: Stream, start: Id) -> bool:
    """Return whether an entry from `start` on may have been deleted from the middle of the stream."""
    return bool(stream.length) and stream.deleted >= max(start, stream.first) and stream.deleted != LEAST_ID


def advance(group: Group, entry_id: Id) -> None:
    """Make `entry_id` the group's last delivered entry, and update its read counter."""
    stream = group.stream
    if group.read != UNKNOWN and not has_gaps(stream, entry_id):
        group.read = min(group.read + 1, INT64_MAX)
    elif stream.added:
        group.read = entries_read(stream, entry_id)
    group.last = entry_id


def lag(group: Group) -> int | None:
    """Return how many entries have not yet been delivered to the group, or None if that cannot be determined."""
    stream = group.stream
    if not stream.added:
        return 0
    known = group.read != UNKNOWN and not has_gaps(stream, group.last)
    read = group.read if known else entries_read(stream, group.last)
    return None if read == UNKNOWN else stream.added - read
