"""Consumer groups of a stream: who was given which entry and has not acknowledged it. Their rows, and the ways through them.

Behind the prefix of the stream's collection, besides what `kv.types.stream` has there::

    gn  name of a group                        ->  its number (12), last, first (ms u64, sequence u64 each), read i64, consumers u64,
                                                   pending u64
    gr  group (12), c, name of a consumer      ->  its number (12)
    gr  group (12), s, consumer (12)           ->  when it was seen, ms u64; pending u64; its name
    gr  group (12), p, ms u64, sequence u64    ->  the consumer (12) that has the entry, since when, ms u64; how often it was delivered, u64
    gr  group (12), q, consumer (12), ms u64, sequence u64   ->  (empty)

What always holds: an entry that is pending has one row in the order of its group and one in that of its consumer, whether or not the stream
still has the entry. None is pending before `first`, so a group whose oldest entries are acknowledged again and again is as fast as a new
one. No number is given twice: what belongs to a group that was destroyed belongs to no other one. The collection counts the rows of all
groups (`Collection.first`), so that a stream is copied and deleted without missing any.

Whatever is done here to a group is to be saved with `save_group`, and is no change of the key for those who watch it, as in Redis.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import islice
from typing import Final, NamedTuple

from raftkv.kv.arguments import INT64_MAX
from raftkv.kv.encoding import cut_off
from raftkv.kv.keyspace import FEW_ELEMENTS, Changes, Keyspace
from raftkv.kv.types.collection import Collection, following
from raftkv.kv.types.stream import GREATEST_ID, LEAST_ID, Id, Stream, own_rows

UNKNOWN: Final = -1
"""How many entries a group has read, where that cannot be told."""

_NAMES: Final = b"gn"
_ROWS: Final = b"gr"
_CONSUMER_NAMES: Final = b"c"
_CONSUMERS: Final = b"s"
_PENDING: Final = b"p"
_OWNED: Final = b"q"

_ROWS_PER_CONSUMER: Final = 2
_ROWS_PER_PENDING: Final = 2

_STEPS_PER_REMOVAL: Final = 5
"""As many steps (`kv.cost_limits`) as it takes to make an entry pending no more."""

_group = struct.Struct(">12sQQQQqQQ")
_consumer = struct.Struct(">QQ")
_pending = struct.Struct(">12sQQ")
_id = struct.Struct(">QQ")


class Pending(NamedTuple):
    """An entry that was delivered and not acknowledged: the number of the consumer that has it, since when, how often it was delivered."""

    consumer: bytes
    delivered_ms: int
    deliveries: int


class Consumer:
    """One of a group: when it was seen last, and how many entries it has that are pending."""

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
        row: what is kept of it.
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
            cut_off(row)
        self.stream = stream
        self.name = name
        number, *numbers, read, consumers, pending = _group.unpack(row)
        self.number: bytes = number
        self.read: int = read
        self.consumers: int = consumers
        self.pending: int = pending
        self.last: Id = (numbers[0], numbers[1])
        """The last entry that was delivered."""
        self.first: Id = (numbers[2], numbers[3])
        """The first one that may be pending."""
        self.prefix = stream.collection.prefix + _ROWS + self.number
        self.counted = self.rows
        """How many rows of it the collection has counted."""
        self.gone = False
        """Whether the first pending entry was acknowledged since the group was saved."""
        self.changed: dict[bytes, Consumer] = {}
        """The consumers that were changed since, by number."""

    @property
    def rows(self) -> int:
        """How many rows it has."""
        return 1 + _ROWS_PER_CONSUMER * self.consumers + _ROWS_PER_PENDING * self.pending


# Groups.


def find_group(keys: Keyspace, stream: Stream, name: bytes) -> Group | None:
    """The group called `name`, or None."""
    row = keys.row(stream.collection.prefix + _NAMES + name)
    return None if row is None else Group(stream, name, row)


def all_groups(keys: Keyspace, stream: Stream) -> Iterator[Group]:
    """Every group of a stream, in the order of their names."""
    start = stream.collection.prefix + _NAMES
    for name, row in keys.elements(start, following(start)):
        yield Group(stream, name[len(start) :], row)


def create_group(changes: Changes, stream: Stream, name: bytes, last: Id, read: int) -> Group:
    """Make a group that has not been there, in a stream that has been saved. `last` is the last entry that it is not to get."""
    row = _group.pack(changes.new_number(), *last, *LEAST_ID, read, 0, 0)
    changes.put_element(stream.collection, stream.collection.prefix + _NAMES + name, row)
    stream.collection.first += 1
    changes.keep(stream.collection)
    return Group(stream, name, row)


def destroy_group(changes: Changes, group: Group) -> None:
    """Remove a group with all that is pending in it, at the same cost for many entries and for a million."""
    collection = group.stream.collection
    changes.put_element(collection, collection.prefix + _NAMES + group.name, None)
    start, end = group.prefix, following(group.prefix)
    if group.rows > FEW_ELEMENTS:
        changes.drop_range(collection, start, end)
    else:
        for name, _ in list(changes.elements(start, end)):
            changes.put_element(collection, name, None)
    collection.first -= group.counted
    changes.keep(collection)


def save_group(changes: Changes, group: Group) -> None:
    """Keep what was done to a group and to its consumers.

    Raises:
        CommandError: the names of the consumers are so long that too much would be written anew.
    """
    collection = group.stream.collection
    for consumer in group.changed.values():
        name = group.prefix + _CONSUMERS + consumer.number
        changes.budget.write(name, len(consumer.name))
        changes.put_element(collection, name, _consumer.pack(consumer.seen_ms, consumer.pending) + consumer.name)
    group.changed.clear()
    if group.gone:
        group.first = next((place for place, _ in pending(changes, group, group.first, GREATEST_ID)), LEAST_ID)
        group.gone = False
    row = _group.pack(group.number, *group.last, *group.first, group.read, group.consumers, group.pending)
    changes.put_element(collection, collection.prefix + _NAMES + group.name, row)
    collection.first += group.rows - group.counted
    group.counted = group.rows
    changes.keep(collection)


def all_rows(changes: Changes, collection: Collection) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a stream, with those of its groups, and none that was cut off and is still found until the batch is done.

    Raises:
        CommandError: while it goes through them: too many would have to be visited.
    """
    yield from own_rows(changes, collection)
    names = collection.prefix + _NAMES
    for name, row in changes.elements(names, following(names)) if collection.first else ():
        yield name, row
        prefix = collection.prefix + _ROWS + row[: len(collection.number)]
        yield from changes.elements(prefix, following(prefix))


# Consumers.


def find_consumer(keys: Keyspace, group: Group, name: bytes) -> Consumer | None:
    """The consumer called `name`, or None."""
    number = keys.row(group.prefix + _CONSUMER_NAMES + name)
    return None if number is None else consumer_at(keys, group, number)


def consumer_at(keys: Keyspace, group: Group, number: bytes) -> Consumer:
    """The consumer with this number, as changed so far."""
    known = group.changed.get(number)
    if known is not None:
        return known
    row = keys.long_row(group.prefix + _CONSUMERS + number) or b""
    if len(row) < _consumer.size:
        cut_off(row)
    return Consumer(number, row[_consumer.size :], *_consumer.unpack_from(row))


def all_consumers(keys: Keyspace, group: Group) -> Iterator[Consumer]:
    """Every consumer of a group, in the order of their names."""
    start = group.prefix + _CONSUMER_NAMES
    for _, number in keys.elements(start, following(start)):
        yield consumer_at(keys, group, number)


def create_consumer(changes: Changes, group: Group, name: bytes) -> Consumer:
    """Make a consumer that has not been there. The group is to be saved."""
    made = Consumer(changes.new_number(), name, changes.clock_ms, 0)
    changes.put_element(group.stream.collection, group.prefix + _CONSUMER_NAMES + name, made.number)
    group.consumers += 1
    group.changed[made.number] = made
    return made


def seen_consumer(changes: Changes, group: Group, name: bytes) -> Consumer:
    """The consumer called `name`, which has just been heard of, and is made if it was not there. The group is to be saved."""
    found = find_consumer(changes, group, name)
    if found is None:
        return create_consumer(changes, group, name)
    found.seen_ms = changes.clock_ms
    group.changed[found.number] = found
    return found


def delete_consumer(changes: Changes, group: Group, consumer: Consumer) -> None:
    """Remove a consumer, and what is pending for it from its group. The group is to be saved.

    Raises:
        CommandError: too many entries are pending for it.
    """
    collection = group.stream.collection
    area = group.prefix + _OWNED + consumer.number
    names = [name for name, _ in changes.elements(area, following(area))] if consumer.pending else []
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


# Entries that are pending.


def find_pending(keys: Keyspace, group: Group, place: Id) -> Pending | None:
    """What is known of the entry at `place`, or None if it is not pending."""
    row = keys.row(_pending_row(group, place)) if group.pending else None
    return None if row is None else _decode(row)


def pending(
    keys: Keyspace, group: Group, start: Id, end: Id, *, backwards: bool = False
) -> Iterator[tuple[Id, Pending]]:
    """What is pending in a group with start <= ID <= end, in order or backwards. No row is asked for behind as many as there are: the way
    to the next may lead past very many that were acknowledged."""
    start = max(start, group.first)
    if not group.pending or start > end:
        return
    found = keys.elements(_pending_row(group, start), _pending_row(group, end) + b"\0", backwards=backwards)
    for name, row in islice(found, group.pending):
        yield _id_at(name), _decode(row)


def owned(keys: Keyspace, group: Group, consumer: Consumer, start: Id, end: Id) -> Iterator[tuple[Id, Pending]]:
    """The same for one of its consumers."""
    start = max(start, group.first)
    if not consumer.pending or start > end:
        return
    area = group.prefix + _OWNED + consumer.number
    for name, _ in islice(keys.elements(area + _id.pack(*start), area + _id.pack(*end) + b"\0"), consumer.pending):
        place = _id_at(name)
        yield place, _decode(keys.row(_pending_row(group, place)) or b"")


def deliver(
    changes: Changes, group: Group, consumer: Consumer, place: Id, before: Pending | None, now: Pending
) -> None:
    """The entry at `place`, of which `before` was known, is pending for `consumer` now, as `now` says. The group is to be saved."""
    if before is not None and before.consumer != consumer.number:
        release(changes, group, place, before)
        before = None
    if before is None:
        group.first = min(group.first, place) if group.pending else place
        group.pending += 1
        consumer.pending += 1
        group.changed[consumer.number] = consumer
        changes.put_element(group.stream.collection, group.prefix + _OWNED + consumer.number + _id.pack(*place), b"")
    row = _pending.pack(consumer.number, now.delivered_ms, min(now.deliveries, INT64_MAX))
    changes.put_element(group.stream.collection, _pending_row(group, place), row)


def release(changes: Changes, group: Group, place: Id, before: Pending) -> None:
    """The entry at `place`, of which `before` was known, is no longer pending. The group is to be saved."""
    consumer = consumer_at(changes, group, before.consumer)
    consumer.pending -= 1
    group.changed[consumer.number] = consumer
    group.pending -= 1
    group.gone |= place == group.first
    changes.put_element(group.stream.collection, _pending_row(group, place), None)
    changes.put_element(group.stream.collection, group.prefix + _OWNED + consumer.number + _id.pack(*place), None)


def _pending_row(group: Group, place: Id) -> bytes:
    return b"".join((group.prefix, _PENDING, _id.pack(*place)))


def _id_at(name: bytes) -> Id:
    """The ID at the end of the name of a row."""
    ms, sequence = _id.unpack_from(name, len(name) - _id.size)
    return ms, sequence


def _decode(row: bytes) -> Pending:
    if len(row) != _pending.size:
        cut_off(row)
    return Pending(*_pending.unpack(row))


# How far a group is.


def entries_read(stream: Stream, place: Id) -> int:
    """How many entries the stream had been given when it was given the one at `place`, or `UNKNOWN`: what was removed between others leaves
    no trace but the greatest ID of all that was."""
    if not stream.added:
        return 0
    if not stream.length and place <= stream.last:
        return stream.added
    if place == stream.last:
        return stream.added
    if place > stream.last or (stream.deleted != LEAST_ID and stream.deleted >= stream.first):
        return UNKNOWN
    if place < stream.first:
        return stream.added - stream.length
    return stream.added - stream.length + 1 if place == stream.first else UNKNOWN


def has_gaps(stream: Stream, start: Id) -> bool:
    """Whether an entry may have been removed from between others from `start` on."""
    return bool(stream.length) and stream.deleted >= max(start, stream.first) and stream.deleted != LEAST_ID


def advance(group: Group, place: Id) -> None:
    """The entry at `place` is the last one that the group has been given. The group is to be saved."""
    stream = group.stream
    if group.read != UNKNOWN and not has_gaps(stream, place):
        group.read = min(group.read + 1, INT64_MAX)
    elif stream.added:
        group.read = entries_read(stream, place)
    group.last = place


def lag(group: Group) -> int | None:
    """How many entries the group has yet to be given; None where that cannot be told."""
    stream = group.stream
    if not stream.added:
        return 0
    known = group.read != UNKNOWN and not has_gaps(stream, group.last)
    read = group.read if known else entries_read(stream, group.last)
    return None if read == UNKNOWN else stream.added - read
