"""The RDB encoding of streams, for DUMP and RESTORE. `kv.rdb.format` handles the envelope and the other types.

Entries are stored in nodes, each with a base ID and a listpack. The listpack starts with master fields that its entries
may share, and stores entry IDs as deltas from the base ID. The nodes are followed by the stream's metadata and then its
consumer groups.

This module writes the format of Redis 7.0, and reads those of Redis 5, 7.0 and 7.2. From machine version 2, it also reads
those of Redis 8.6 and 8.8.
"""

import struct
from collections.abc import Iterable, Iterator
from itertools import islice, pairwise
from typing import Final

from msgspec import Struct

from raftkv.kv.arguments import INT64_MAX
from raftkv.kv.rdb.format import (
    MAX_LZF_TOKENS,
    VERSION,
    Counter,
    Reader,
    backlen_size,
    encode_length,
    encode_string,
    is_boundary,
    open_payload,
    refuse,
    uncounted,
    with_footer,
)
from raftkv.kv.types.stream import LEAST_ID, MAX_ID_PART, Fields, Id
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.kv.versions.rules import RULES

RDB_TYPES: Final = (b"\x0f", b"\x13", b"\x15", b"\x1a", b"\x1b")
"""The RDB type bytes of the formats, oldest first."""

_FIRST, _WRITTEN, _WITH_ACTIVE_TIME, _WITH_PRODUCERS, _WITH_RELEASED = (form[0] for form in RDB_TYPES)
_SHORT_FORM_RDB_VERSION: Final = 11
"""The version of a payload with a boundary length. It is the highest that both Redis and Valkey accept, and makes Redis
7.0 refuse the payload instead of crashing."""
_NO_CONSUMER: Final = b""
"""The consumer of the entries that XNACK has released. Redis's XPENDING shows them under this name."""
_ENTRIES_PER_NODE: Final = 100
_DELETED: Final = 1
_SHARES_FIELDS: Final = 2
_WORDS_OF_ENTRY: Final = 3
"""The flags and the two parts of the ID."""
_WORDS_AT_ONCE: Final = 1024
_STEPS_PER_WORD: Final = 2
"""Steps (`kv.limits.cost_limits`) charged for decoding and processing one listpack item, here called a word."""
_LONGEST_NUMBER: Final = 20
_LONG_STRING_HEADER: Final = 5
"""The bytes before a string of 4,096 bytes or more in a listpack."""

_id = struct.Struct(">QQ")
_ms = struct.Struct("<q")
_listpack = struct.Struct("<IH")
_word = struct.Struct("<q")


class Delivered(Struct, frozen=True):
    """A pending entry's delivery time and delivery count."""

    ms: int
    deliveries: int


class ConsumerContent(Struct, frozen=True):
    """A consumer: its name, when it was last seen, and the IDs of its pending entries."""

    name: bytes
    seen_ms: int
    entry_ids: list[Id]


class GroupContent(Struct, frozen=True):
    """A consumer group. `read` is its entries-read counter, or None if the format lacks it and it must be computed."""

    name: bytes
    last: Id
    read: int | None
    pending: dict[Id, Delivered]
    members: list[ConsumerContent]


class StreamContent(Struct, frozen=True):
    """A stream: its entries, last ID, greatest deleted ID, number of entries ever added, and groups."""

    entries: list[tuple[Id, Fields]]
    last: Id
    deleted: Id
    added: int
    groups: list[GroupContent]


# Encoding


def encode_stream_dump(content: StreamContent, version: int = MACHINE_VERSION) -> bytes:
    """Encode a stream as a DUMP payload, by the rules of the machine `version`.

    A field or value whose item has a boundary length (`is_boundary`) has no encoding that both old and new servers
    read. Version 1 writes the form of the old ones, and later versions that of the new ones.
    """
    entries = content.entries
    short = RULES[version].knows_newer_dumps and any(
        is_boundary(len(word) + _LONG_STRING_HEADER) for _, fields in entries for word in fields
    )
    nodes = [entries[at : at + _ENTRIES_PER_NODE] for at in range(0, len(entries), _ENTRIES_PER_NODE)]
    parts = [bytes([_WRITTEN]), encode_length(len(nodes))]
    for node in nodes:
        parts += (encode_string(_id.pack(*node[0][0])), encode_string(_packed(node, short)))
    first = entries[0][0] if entries else LEAST_ID
    parts += map(
        encode_length, (len(entries), *content.last, *first, *content.deleted, content.added, len(content.groups))
    )
    for group in content.groups:
        parts += _group(group)
    return with_footer(parts, _SHORT_FORM_RDB_VERSION if short else VERSION)


def _group(group: GroupContent) -> Iterator[bytes]:
    yield encode_string(group.name)
    yield from map(encode_length, (*group.last, (group.read or 0) & MAX_ID_PART, len(group.pending)))
    for entry_id, each in group.pending.items():
        yield from (_id.pack(*entry_id), _ms.pack(each.ms), encode_length(each.deliveries))
    yield encode_length(len(group.members))
    for member in group.members:
        yield from (encode_string(member.name), _ms.pack(member.seen_ms), encode_length(len(member.entry_ids)))
        yield from (_id.pack(*entry_id) for entry_id in member.entry_ids)


def _packed(node: list[tuple[Id, Fields]], short: bool) -> bytes:
    """Encode the entries of one node as a listpack. `short` selects the form of boundary lengths."""
    base_ms, base_sequence = node[0][0]
    names = node[0][1][::2]
    words: list[int | bytes] = [len(node), 0, len(names), *names, 0]
    for (ms, sequence), fields in node:
        distance = ms - base_ms, sequence - base_sequence
        if fields[::2] == names:
            words += (_SHARES_FIELDS, *distance, *fields[1::2], _WORDS_OF_ENTRY + len(names))
        else:
            words += (0, *distance, len(fields) // 2, *fields, _WORDS_OF_ENTRY + 1 + len(fields))
    data = b"".join(_listpack_entry(word, short) for word in words)
    return _listpack.pack(_listpack.size + len(data) + 1, min(len(words), 0xFFFF)) + data + b"\xff"


def _listpack_entry(word: int | bytes, short: bool) -> bytes:
    """Encode one listpack item, followed by its length in 7-bit groups, least significant last."""
    if isinstance(word, int):
        data = bytes([word]) if 0 <= word < 1 << 7 else b"\xf4" + _word.pack((word + (1 << 63)) % (1 << 64) - (1 << 63))
    elif len(word) < 1 << 6:
        data = bytes([0x80 | len(word)]) + word
    else:
        data = (
            (0xE << 12 | len(word)).to_bytes(2) if len(word) < 1 << 12 else b"\xf0" + len(word).to_bytes(4, "little")
        ) + word
    size = len(data)
    if size < 1 << 7:
        return data + bytes([size])
    last = backlen_size(size) - 1 - (short and is_boundary(size))
    return data + bytes([size >> 7 * last, *(size >> 7 * at & 0x7F | 0x80 for at in range(last - 1, -1, -1))])


# Decoding


def is_stream_dump(data: bytes, version: int) -> bool:
    """Whether the payload `data` has a stream type that the machine `version` knows."""
    return data[:1] in RDB_TYPES and (RULES[version].knows_newer_dumps or data[0] < _WITH_PRODUCERS)


def decode_stream_dump(
    data: bytes,
    max_bytes: int,
    max_elements: int,
    step: Counter = uncounted,
    work: Counter = uncounted,
    max_tokens: int = MAX_LZF_TOKENS,
    version: int = MACHINE_VERSION,
) -> StreamContent:
    """Decode the DUMP payload of a stream. Arguments and errors are as for `kv.rdb.format.decode_dump`."""
    reader = open_payload(data, max_bytes, max_elements, step, work, max_tokens, version)
    form = reader.take(1)[0]
    if bytes([form]) not in RDB_TYPES:
        refuse()
    content = read_stream(reader, form)
    reader.end()
    return content


def read_stream(reader: Reader, form: int) -> StreamContent:
    """Read a stream of the RDB type `form`. Raises `CommandError` if it is invalid."""
    entries = [entry for _ in reader.nodes() for entry in _node(reader)]
    count, last = reader.number(), _numbers(reader)
    deleted, added = LEAST_ID, count
    if form != _FIRST:
        _numbers(reader)  # skip the first ID, which follows from the entries
        deleted, added = _numbers(reader), min(reader.number(), INT64_MAX)
    groups = [_read_group(reader, form) for _ in reader.counted()]
    if form >= _WITH_PRODUCERS:
        _skip_producers(reader)
    entry_ids = [LEAST_ID, *(entry_id for entry_id, _ in entries), last]
    rising = all(one < other for one, other in pairwise(entry_ids[:-1])) and entry_ids[-2] <= last
    if count != len(entries) or not rising or not _all_differ(each.name for each in groups):
        refuse()
    return StreamContent(entries, last, deleted, added, groups)


def _skip_producers(reader: Reader) -> None:
    """Skip the state of XADD's option IDMP, which raftkv does not have."""
    _numbers(reader)  # how long and how many IDs are remembered
    for _ in reader.counted():
        reader.string()
        for _ in reader.counted():
            reader.string()
            _numbers(reader)
    _numbers(reader)  # statistics


def _numbers(reader: Reader) -> Id:
    return reader.number(), reader.number()


def _raw_id(reader: Reader) -> Id:
    ms, sequence = _id.unpack(reader.take(_id.size))
    return ms, sequence


def _timestamp(reader: Reader) -> int:
    [ms] = _ms.unpack(reader.take(_ms.size))
    return max(int(ms), 0)


def _all_differ(names: Iterable[bytes]) -> bool:
    known = list(names)
    return len(set(known)) == len(known)


def _node(reader: Reader) -> Iterator[tuple[Id, Fields]]:
    """Decode one node, and yield its entries that are not marked as deleted."""
    base = reader.string()
    if len(base) != _id.size:
        refuse()
    base_ms, base_sequence = _id.unpack(base)
    words = _words(reader)
    count = _number(words) + _number(words)
    names = [_string(words) for _ in range(_number(words))]
    _number(words)
    for _ in range(count):
        flags, ms, sequence = (_number(words, least=-INT64_MAX - 1) for _ in range(3))
        if flags & _SHARES_FIELDS:
            fields = [word for name in names for word in (name, _string(words))]
        else:
            fields = [_string(words) for _ in range(2 * _number(words))]
        _number(words)
        if not flags & _DELETED:
            reader.add(1)
            reader.grow(sum(map(len, fields)))
            yield ((base_ms + ms) & MAX_ID_PART, (base_sequence + sequence) & MAX_ID_PART), fields
    if next(words, None) is not None:
        refuse()


def _words(reader: Reader) -> Iterator[bytes]:
    """Decode the next listpack, charging for each item."""
    words: list[bytes] = []
    found = reader.listpack(reader.string())
    while some := list(islice(found, _WORDS_AT_ONCE)):
        reader.step(_STEPS_PER_WORD * len(some))
        words += some
    return iter(words)


def _string(words: Iterator[bytes]) -> bytes:
    word = next(words, None)
    return refuse() if word is None else word


def _number(words: Iterator[bytes], least: int = 0) -> int:
    word = next(words, b"")
    if len(word) > _LONGEST_NUMBER or not word.removeprefix(b"-").isdigit():
        refuse()
    number = int(word)
    return number if number >= least else refuse()


def _read_group(reader: Reader, form: int) -> GroupContent:
    name, last = reader.string(), _numbers(reader)
    read = None if form == _FIRST else reader.number()
    if read is not None and read > INT64_MAX:
        read -= MAX_ID_PART + 1
    pending = {
        _raw_id(reader): Delivered(_timestamp(reader), min(reader.number(), INT64_MAX)) for _ in reader.counted()
    }
    members = [_read_consumer(reader, form) for _ in reader.counted()]
    if form >= _WITH_RELEASED:
        members = _with_released(members, [_raw_id(reader) for _ in reader.counted()])
    owned = [entry_id for member in members for entry_id in member.entry_ids]
    if len(owned) != len(pending) or set(owned) != pending.keys() or not _all_differ(each.name for each in members):
        refuse()
    if read is not None and read < -1:
        refuse()
    return GroupContent(name, last, read, pending, members)


def _with_released(members: list[ConsumerContent], released: list[Id]) -> list[ConsumerContent]:
    """Give the pending entries without a consumer to `_NO_CONSUMER`, because ours always have one."""
    if not released:
        return members
    owner = next((each for each in members if each.name == _NO_CONSUMER), ConsumerContent(_NO_CONSUMER, 0, []))
    others = [each for each in members if each is not owner]
    return [ConsumerContent(_NO_CONSUMER, owner.seen_ms, owner.entry_ids + released), *others]


def _read_consumer(reader: Reader, form: int) -> ConsumerContent:
    name, seen_ms = reader.string(), _timestamp(reader)
    if form >= _WITH_ACTIVE_TIME:
        _timestamp(reader)  # skip the consumer's active time
    return ConsumerContent(name, seen_ms, [_raw_id(reader) for _ in reader.counted()])
