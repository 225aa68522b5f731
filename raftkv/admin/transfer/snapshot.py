"""A local copy of the rows of one moment, and the records in it.

A node sends its rows as for a backup. The elements of collections arrive before the keys that own them, so the rows go
to a temporary file, where the state machine's own readers look them up. A slow consumer therefore never delays a node.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import islice
from typing import IO, Final

import msgspec

from raftkv.admin.transfer.records import REGISTRY, Element, Record, in_parts
from raftkv.backup.full.manifest import Source
from raftkv.errors import UnknownFormat
from raftkv.kv.coordination import registry
from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.rdb.stream_dump import group_content
from raftkv.kv.rdb.stream_format import StreamContent, encode_stream_dump
from raftkv.kv.rows.databases import DATABASES, SPACES
from raftkv.kv.rows.encoding import (
    CHUNKED_STRING,
    ELEMENTS,
    HASH,
    HEADER,
    HEADER_BYTES,
    LIST,
    SET,
    STREAM,
    STRING,
    TYPE_NAMES,
    decode_value,
)
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.state_machine import read_position
from raftkv.kv.types import hash_set, hash_ttl, stream, zset
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.list import between
from raftkv.kv.types.stream_groups import all_groups
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.support.slots import HOME_SLOT, routing_slot

_BLOCK_ROWS: Final = 64
_decode: Final = msgspec.msgpack.Decoder(list[bytes]).decode

KeyFilter = Callable[[bytes], bool]


class Snapshot:
    """Implements `Rows` on the temporary `file`. Only the first key of each block of rows is in memory.

    If `slots` is given, only the keys in those count, whatever the state's own map says.
    """

    def __init__(self, file: IO[bytes], slots: range | None = None) -> None:
        self.slots = slots
        self._file = file
        self._first_keys: list[bytes] = []
        self._offsets = [0]

    def fill(self, source: Source, pages: Iterator[bytes], progress: Callable[[int, int], None]) -> None:
        """Replace the content with the `pages` of `source`."""
        if source.machine_version > MACHINE_VERSION:
            raise UnknownFormat(f"the cluster runs raftkv {source.release}; export with that release")
        self._first_keys, self._offsets, rows = [], [self._file.seek(0)], 0
        for items in map(_decode, pages):
            for part in _in_blocks(items):
                self._first_keys.append(part[0])
                block = msgspec.msgpack.encode(part)
                self._offsets.append(self._offsets[-1] + self._file.write(block))
            rows += len(items) // 2
            progress(rows, max(rows, source.estimated_rows))
        progress(rows, rows)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of the row `key`, or None."""
        return next((value for _, value in self.scan(key, key + b"\0")), None)

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the rows with start <= key < end."""
        step = -1 if backwards else 1
        blocks = self._blocks(start, end)[::step]
        return islice((row for number in blocks for row in self._read(number, start, end)[::step]), limit)

    def count(self, start: bytes, end: bytes) -> int:
        """Count the rows with start <= key < end."""
        return sum(1 for _ in self.scan(start, end))

    def estimated_keys(self) -> int:
        """Return about how many keys all databases have."""
        return _BLOCK_ROWS * sum(len(self._blocks(space.values, space.values_end)) for space in SPACES)

    def _blocks(self, start: bytes, end: bytes) -> range:
        return range(max(bisect_right(self._first_keys, start) - 1, 0), bisect_left(self._first_keys, end))

    def _read(self, number: int, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        offset = self._file.seek(self._offsets[number])
        items = _decode(self._file.read(self._offsets[number + 1] - offset))
        keys = items[::2]
        wanted = slice(bisect_left(keys, start), bisect_left(keys, end))
        return list(zip(keys[wanted], items[1::2][wanted], strict=True))


def _in_blocks(items: list[bytes]) -> Iterator[list[bytes]]:
    """Divide a page's alternating keys and values. A long element ends its block, because each lookup reads a block."""
    start = 0
    for end in range(2, len(items) + 1, 2):
        is_long = len(items[end - 1]) > LONG_BYTES and items[end - 2].startswith(ELEMENTS)
        if is_long or end - start == 2 * _BLOCK_ROWS or end == len(items):
            yield items[start:end]
            start = end


def records_of(
    snapshot: Snapshot, only_db: int | None, wanted: KeyFilter | None = None, *, read_streams: bool = True
) -> Iterator[Record]:
    """Yield the `wanted` keys of `only_db`, or those of all databases and the registry keys without a lease.

    After a split, the rows may still hold keys of another group. Those are left out. Without `read_streams`, a stream's
    record has no content; `stream_parts` reads it.
    """
    shards = decode_state(snapshot.get(SHARDS_ROW))
    slots = snapshot.slots or (None if shards is None else shards.slots)
    keys = keyspace_of(snapshot)
    for db in range(DATABASES) if only_db is None else [only_db]:
        keys.select(db)
        for name, row in keys.scan(0):
            kind, _, _, expiry_ms = HEADER.unpack_from(row)
            if 0 < expiry_ms < keys.clock_ms:
                continue
            key, expires_at_ms = keys.space.key_of(name), expiry_ms and keys.to_wall_time(expiry_ms)
            if slots is not None and (HOME_SLOT if db else routing_slot(key)) not in slots:
                continue
            if wanted is not None and not wanted(key):
                continue
            if kind in (STRING, CHUNKED_STRING):
                data = row[HEADER_BYTES:] if kind == STRING else keys.joined(row).data
                yield Record(key, data, 0, db, expires_at_ms)
                continue
            record = Record(key, b"", 0, db, expires_at_ms, TYPE_NAMES[kind])
            if kind == STREAM:
                yield from stream_parts(keys, record) if read_streams else [record]
                continue
            for part in in_parts(record, _elements(keys, decode_collection(key, decode_value(row)))):
                if part.elements:  # all fields of a hash may have expired
                    yield part
    if only_db is None and (slots is None or HOME_SLOT in slots):
        for key, metadata in registry.scan(keys, b"", b""):
            if not metadata.lease and (wanted is None or wanted(key)):
                yield Record(key, registry.value_of(keys, key), type=REGISTRY)


def keyspace_of(snapshot: Snapshot) -> Keyspace:
    """Return a reader of the keys at the moment of `snapshot`."""
    position = read_position(snapshot)
    keys = Keyspace(snapshot, position.clock_ms)
    keys.offset_ms = position.offsets.cluster_ms
    return keys


def _elements(keys: Keyspace, found: Collection) -> Iterator[Element]:
    if found.kind == LIST:
        return zip(between(keys, found, 0, found.count))
    if found.kind == SET:
        return zip(hash_set.members(keys, found))
    if found.kind == HASH:
        return _expiring_fields(keys, found) if found.first else hash_set.items(keys, found)
    return ((member, b"%r" % score) for member, score in zset.elements_of(keys, found))


def _expiring_fields(keys: Keyspace, found: Collection) -> Iterator[Element]:
    for name, value in hash_set.items(keys, found):
        expiry_ms = hash_ttl.due_ms(keys, found, name)
        if not expiry_ms:
            yield name, value
        elif expiry_ms >= keys.clock_ms:
            yield name, value, b"%d" % keys.to_wall_time(expiry_ms)


def stream_parts(keys: Keyspace, record: Record) -> Iterator[Record]:
    """Yield the parts of the stream that `record` names. `keys` has selected its database."""
    if (found := stream.find(keys, record.key)) is not None:
        groups = [group_content(keys, group) for group in all_groups(keys, found)]
        record.stream = encode_stream_dump(StreamContent([], found.last, found.deleted, found.added, groups))
        entries = stream.entries(keys, found, stream.LEAST_ID, stream.GREATEST_ID)
        yield from in_parts(record, ((stream.format_id(entry_id), *fields) for entry_id, fields in entries))
