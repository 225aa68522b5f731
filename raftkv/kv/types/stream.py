"""The rows of a stream, and the ways through them.

Behind the prefix of the collection there is one row that says what the stream remembers, and one for each entry::

    h                             ->  last, first, deleted (ms u64, sequence u64 each), added u64
    i  ms u64, sequence u64       ->  the fields and values of the entry in turn, in msgpack

What always holds: every entry has a greater ID than the one before it, and none a greater one than `last`. Before `first` there is no
entry, and no row before it is looked at: so a stream whose beginning is cut off again and again is as fast as a new one. The row that
says this is counted as an element, so that a stream without entries stays, as it does in Redis, while any other empty collection goes.

To cut off many entries is to count them, from the end that is nearer to the cut, which is bounded as all that a write visits is.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NoReturn

import msgspec

from raftkv.errors import StateDamaged
from raftkv.kv.arguments import INT64_MAX, parse_integer
from raftkv.kv.encoding import STREAM, cut_off
from raftkv.kv.keyspace import FEW_ELEMENTS, Changes, Keyspace
from raftkv.kv.replies import fail
from raftkv.kv.types.collection import PREFIX_BYTES, Collection

MOST: Final = 2**64 - 1
"""The greatest part of an ID."""

NOT_AN_ID: Final = "Invalid stream ID specified as stream command argument"

Id = tuple[int, int]
"""Milliseconds, and a number that tells apart what was added within one."""

Fields = list[bytes]
"""Fields and values in turn."""

LEAST_ID: Final = (0, 0)
GREATEST_ID: Final = (MOST, MOST)

_MEMORY_ROW: Final = b"h"
_ENTRIES: Final = b"i"
_ENTRY_AT: Final = PREFIX_BYTES + 1
_FEW_FIELDS: Final = 16
"""More names and values in an entry count as work: thousands of short ones take little space, but long to decode and return."""

_LONGEST_ID: Final = 127
_NUMBER: Final = re.compile(rb"[ \t\n\v\f\r]*([+-]?[0-9]+)")

_memory = struct.Struct(">QQQQQQQ")
_id = struct.Struct(">QQ")
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[bytes])


class Stream:
    """A stream, or the new one that a command is about to make.

    Args:
        collection: its elements.
        row: what it remembers; None for a new one.
    """

    __slots__ = ("added", "collection", "deleted", "first", "last")

    def __init__(self, collection: Collection, row: bytes | None) -> None:
        self.collection = collection
        if row is None:
            self.last = self.first = self.deleted = LEAST_ID
            self.added = 0
            return
        if len(row) != _memory.size:
            cut_off(row)
        *numbers, self.added = _memory.unpack(row)
        self.last, self.first, self.deleted = ((numbers[at], numbers[at + 1]) for at in (0, 2, 4))

    @property
    def length(self) -> int:
        """How many entries it has."""
        return max(self.collection.count - 1, 0)


# IDs.


def parse_id(data: bytes, missing: int = 0) -> Id:
    """The ID that `data` spells, as milliseconds and sequence or as milliseconds alone; then the sequence is `missing`.

    Raises:
        CommandError: it spells none.
    """
    found, sequence = _parts(data)
    return found, missing if sequence is None else _number(sequence)


def parse_new_id(data: bytes) -> tuple[int, int | None]:
    """As `parse_id`; the sequence is None when a `*` stands for it."""
    found, sequence = _parts(data)
    if sequence == b"*":
        return found, None
    return found, 0 if sequence is None else _number(sequence)


def parse_bound(data: bytes, missing: int) -> tuple[Id, bool]:
    """The end of a range, and whether it is left out of it; `-` is the least ID, and `+` the greatest."""
    if len(data) > 1 and data.startswith(b"("):
        return parse_id(data[1:], missing), True
    match data.partition(b"\0")[0]:
        case b"-":
            return LEAST_ID, False
        case b"+":
            return GREATEST_ID, False
    return parse_id(data, missing), False


def spell_id(found: Id) -> bytes:
    """`found` as it is shown."""
    return b"%d-%d" % found


def following_id(found: Id) -> Id | None:
    """The next ID, or None."""
    ms, sequence = found
    if sequence < MOST:
        return ms, sequence + 1
    return (ms + 1, 0) if ms < MOST else None


def preceding_id(found: Id) -> Id | None:
    """The ID before it, or None."""
    ms, sequence = found
    if sequence:
        return ms, sequence - 1
    return (ms - 1, MOST) if ms else None


def _parts(data: bytes) -> tuple[int, bytes | None]:
    """The milliseconds, and what is behind a hyphen."""
    text, _, _ = data.partition(b"\0")
    if len(data) > _LONGEST_ID:
        fail(NOT_AN_ID)
    ms, hyphen, sequence = text.partition(b"-")
    return _number(ms), sequence if hyphen else None


def _number(data: bytes) -> int:
    """A number as Redis reads it here: as strictly as others, and else as C's strtoull does."""
    number = parse_integer(data)
    if number is not None:
        return number if number >= 0 else _refuse_id()
    found = _NUMBER.fullmatch(data)
    if found is None:
        return _refuse_id()
    number = int(found[1])
    return number % 2**64 if abs(number) <= MOST else _refuse_id()


def _refuse_id() -> NoReturn:
    fail(NOT_AN_ID)


# Streams.


def find(keys: Keyspace, key: bytes) -> Stream | None:
    """The stream at `key`, or None.

    Raises:
        CommandError: WRONGTYPE.
    """
    found = keys.collection(key, STREAM)
    if found is None:
        return None
    row = keys.row(found.prefix + _MEMORY_ROW)
    if row is None:
        raise StateDamaged(
            "a stream does not say what it remembers; restart the node, and another one that has it sends it"
        )
    return Stream(found, row)


def own_rows(changes: Changes, collection: Collection) -> Iterator[tuple[bytes, bytes]]:
    """The rows of a stream: what it remembers, and its entries. What was cut off, and is still found until the batch is done, is not
    among them.

    Raises:
        CommandError: while it goes through them: too many would have to be visited.
    """
    name = collection.prefix + _MEMORY_ROW
    row = changes.row(name)
    if row is None:
        return
    changes.visit(len(name) + len(row))
    yield name, row
    stream = Stream(collection, row)
    yield from _rows(changes, stream, stream.first, stream.last)


def open_stream(changes: Changes, key: bytes) -> Stream:
    """The stream at `key`, or a new one, which is there when it was saved.

    Raises:
        CommandError: WRONGTYPE.
    """
    found = find(changes, key)
    return Stream(changes.open(key, STREAM), None) if found is None else found


def save(changes: Changes, stream: Stream) -> None:
    """Keep what was done to a stream."""
    collection = stream.collection
    collection.count = max(collection.count, 1)
    row = _memory.pack(*stream.last, *stream.first, *stream.deleted, stream.added)
    changes.put_element(collection, collection.prefix + _MEMORY_ROW, row)
    changes.save(collection)


def append(changes: Changes, stream: Stream, place: Id, fields: Sequence[bytes]) -> None:
    """Add an entry at `place`, which is behind all others. The stream is to be saved."""
    if not stream.length:
        stream.first = place
    stream.last = place
    stream.added = min(stream.added + 1, INT64_MAX)  # XSETID may have set it to that
    stream.collection.count = max(stream.collection.count, 1) + 1
    changes.put_element(stream.collection, _row(stream, place), _encoder.encode(fields))
    changes.pushed[stream.collection.key] = None


def entries(
    keys: Keyspace, stream: Stream, start: Id, end: Id, *, backwards: bool = False
) -> Iterator[tuple[Id, Fields]]:
    """The entries start <= ID <= end, in order or backwards."""
    for name, value in _rows(keys, stream, start, end, backwards=backwards):
        yield _id_at(name), _fields(keys, value)


def find_entry(keys: Keyspace, stream: Stream, place: Id) -> Fields | None:
    """The entry at `place`, or None.

    Raises:
        CommandError: too many would have been visited.
    """
    row = keys.long_row(_row(stream, place)) if stream.first <= place <= stream.last and stream.length else None
    keys.visit(0 if row is None else len(row))
    return None if row is None else _fields(keys, row)


def remove(changes: Changes, stream: Stream, place: Id) -> bool:
    """Remove the entry at `place`; whether there was one. The stream is to be saved."""
    name = _row(stream, place)
    if not stream.length or place < stream.first or changes.long_row(name) is None:
        return False
    changes.put_element(stream.collection, name, None)
    stream.collection.count -= 1
    stream.deleted = max(stream.deleted, place)
    if place == stream.first:
        stream.first = _first_from(changes, stream, place)
    return True


def cut_to_length(changes: Changes, stream: Stream, length: int, limit: int = 0) -> int:
    """Remove the oldest entries beyond `length`, at most `limit` if that is not 0; how many they were. The stream is to be saved.

    Raises:
        CommandError: too many would have to be visited.
    """
    count = max(stream.length - length, 0)
    if limit:
        count = min(count, limit)
    staying = stream.length - count
    if not count or not staying:
        return _cut(changes, stream, count, None)
    from_end = staying < count
    changes.expect(min(staying, count))
    rows = _rows(changes, stream, stream.first, stream.last, backwards=from_end)
    name, _ = next(islice(rows, staying - 1 if from_end else count, None))
    return _cut(changes, stream, count, _id_at(name))


def cut_before(changes: Changes, stream: Stream, least: Id, limit: int = 0) -> int:
    """Remove the entries with IDs below `least`, at most `limit` if that is not 0; how many they were. The stream is to be saved.

    Raises:
        CommandError: too many would have to be visited.
    """
    count = 0
    for name, _ in _rows(changes, stream, stream.first, stream.last):
        if _id_at(name) >= least or (limit and count == limit):
            return _cut(changes, stream, count, _id_at(name))
        count += 1
    return _cut(changes, stream, count, None)


def _cut(changes: Changes, stream: Stream, count: int, first: Id | None) -> int:
    """Remove the first `count` entries. `first` is the one behind them, or None if they are all."""
    if not count:
        return 0
    collection = stream.collection
    end = _row(stream, stream.last) + b"\0" if first is None else _row(stream, first)
    if count > FEW_ELEMENTS:
        changes.drop_range(collection, _row(stream, stream.first), end)
    else:
        for name, _ in list(changes.elements(_row(stream, stream.first), end)):
            changes.put_element(collection, name, None)
    collection.count -= count
    stream.first = first or _behind(stream.last)
    return count


def _first_from(keys: Keyspace, stream: Stream, place: Id) -> Id:
    """The first entry that is there from `place` on; what is behind the last one if none is."""
    for name, _ in _rows(keys, stream, place, stream.last):
        return _id_at(name)
    return _behind(stream.last)


def _behind(last: Id) -> Id:
    return following_id(last) or last


# Rows.


def _row(stream: Stream, place: Id) -> bytes:
    return stream.collection.prefix + _ENTRIES + _id.pack(*place)


def _rows(
    keys: Keyspace, stream: Stream, start: Id, end: Id, *, backwards: bool = False
) -> Iterator[tuple[bytes, bytes]]:
    start, end = max(start, stream.first), min(end, stream.last)
    if not stream.length or start > end:
        return iter(())
    # When all are found no other row is asked for: the way to the next may lead past very many that were removed.
    return islice(keys.elements(_row(stream, start), _row(stream, end) + b"\0", backwards=backwards), stream.length)


def _id_at(name: bytes) -> Id:
    if len(name) != _ENTRY_AT + _id.size:
        cut_off(name)
    ms, sequence = _id.unpack_from(name, _ENTRY_AT)
    return ms, sequence


def _fields(keys: Keyspace, value: bytes) -> Fields:
    try:
        fields = _decoder.decode(value)
    except msgspec.DecodeError:
        return cut_off(value)
    if len(fields) > _FEW_FIELDS:
        keys.work(len(fields) >> 2)
    return fields
