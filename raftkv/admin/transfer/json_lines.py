"""The JSON Lines format of `raftkv export`, which `raftkv help export` describes.

A file that has the opening line must have the closing line too, so a truncated export is never taken for a whole one.
This module checks the shape of each line, and `checked_file` the limits and what spans lines.
"""

import math
from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Struct

from raftkv.admin.transfer.records import REGISTRY, SCALARS, BadFile, Element, Record, Unsupported, in_parts
from raftkv.admin.transfer.stream_state import stream_state
from raftkv.kv.rdb.stream_format import ConsumerContent, Delivered, GroupContent, StreamContent, encode_stream_dump
from raftkv.kv.replies import CommandError
from raftkv.kv.types.stream import Id, format_id, parse_id

VERSION: Final = 1
MARKER: Final = "raftkv_export"

_Count = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
_Time = Annotated[int, Meta(ge=1, le=(1 << 63) - 1)]


class _Strict(Struct, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    """A mistyped field is an error, because ignoring it could drop a TTL."""


class _Binary(_Strict):
    base64: bytes


_Text = str | _Binary


class _Consumer(_Strict):
    name: _Text
    seen_at_ms: _Count
    pending: list[tuple[str, _Count, _Count]]
    """The ID, the time of the last delivery and the number of deliveries."""


class _Group(_Strict):
    name: _Text
    last_id: str
    entries_read: _Count | None
    consumers: list[_Consumer]


class _Stream(_Strict):
    last_id: str
    max_deleted_id: str
    entries_added: _Count
    groups: list[_Group]


class Line(_Strict):
    """The JSON form of a record."""

    key: _Text
    type: str
    value: Any
    db: _Count | None = None
    expires_at_ms: _Time | None = None
    fields_expire_at_ms: dict[str, _Time] | list[tuple[_Text, _Time]] | None = None
    stream: _Stream | None = None
    more: bool = False


class _Marker(Struct):
    raftkv_export: Literal["begin", "end"]
    version: int = VERSION
    tasks_left_out: _Count = 0


_decode_line: Final = msgspec.json.Decoder(Line, strict=False).decode  # some tools write 2 as 2.0 or "2"
_VALUE_DECODERS: Final[dict[str, msgspec.json.Decoder[Any]]] = {
    **dict.fromkeys(SCALARS, msgspec.json.Decoder(_Text)),
    **dict.fromkeys(("list", "set"), msgspec.json.Decoder(list[_Text])),
    "hash": msgspec.json.Decoder(dict[str, _Text] | list[tuple[_Text, _Text]]),
    "zset": msgspec.json.Decoder(list[tuple[_Text, float | Literal["inf", "-inf"]]]),
    "stream": msgspec.json.Decoder(list[tuple[str, list[_Text]]]),
}


# Writing


def to_line(record: Record) -> Line:
    """Return the JSON form of `record`."""
    kind = record.type
    db, expires_at_ms = None if kind == REGISTRY else record.db, record.expires_at_ms or None
    if kind in SCALARS:
        return Line(_text(record.key), kind, _text(record.value), db, expires_at_ms)
    line, elements = Line(_text(record.key), kind, None, db, expires_at_ms, more=record.more), record.elements
    if kind == "hash":
        line.value = _mapping([(each[0], _text(each[1])) for each in elements])
        line.fields_expire_at_ms = _mapping([(each[0], int(each[2])) for each in elements if len(each) > 2]) or None
    elif kind == "zset":
        line.value = [(_text(member), _score(float(score))) for member, score in elements]
    elif kind == "stream":
        line.value = [(each[0].decode(), [*map(_text, each[1:])]) for each in elements]
        if (found := stream_state(record)) is not None:
            groups = [*map(_group_to_json, found.groups)]
            line.stream = _Stream(_id_text(found.last), _id_text(found.deleted), found.added, groups)
    else:
        line.value = [_text(each[0]) for each in elements]
    return line


def _text(data: bytes) -> _Text:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return _Binary(data)


def _mapping[Value](pairs: list[tuple[bytes, Value]]) -> dict[str, Value] | list[tuple[_Text, Value]]:
    try:
        return {name.decode(): value for name, value in pairs}
    except UnicodeDecodeError:
        return [(_text(name), value) for name, value in pairs]


def _score(score: float) -> float | str:
    return score if math.isfinite(score) else str(score)


def _id_text(entry_id: Id) -> str:
    return format_id(entry_id).decode()


def _group_to_json(group: GroupContent) -> _Group:
    consumers = []
    for member in group.members:
        pending = [(_id_text(one), group.pending[one].ms, group.pending[one].deliveries) for one in member.entry_ids]
        consumers.append(_Consumer(_text(member.name), member.seen_ms, pending))
    return _Group(_text(group.name), _id_text(group.last), None if group.read == -1 else group.read, consumers)


# Reading


def read_lines(lines: Iterable[str]) -> Iterator[Record | Unsupported]:
    """Yield the records of `lines`. Raises `BadFile`."""
    is_open, number = False, 0
    for number, text in enumerate(lines, 1):
        try:
            line = _decode_line(text.lstrip("\ufeff"))
        except UnicodeError as error:
            raise BadFile("it is not UTF-8; save the file as UTF-8", number) from error
        except (ValueError, RecursionError) as error:
            if text.strip():
                marker = _marker(text, number, error)
                if marker.tasks_left_out:
                    yield Unsupported(f"the export lacks unfinished tasks or schedules ({marker.tasks_left_out:,})")
                begins = marker.raftkv_export == "begin"
                if begins and is_open:
                    raise BadFile("an export begins here, but the previous one is incomplete", number) from error
                is_open = begins
            continue
        key, value = line.key, line.value
        is_string = line.type == "string" and not (line.more or line.stream or line.fields_expire_at_ms)
        if is_string and isinstance(key, str) and isinstance(value, str):  # the fast path
            yield Record(key.encode(), value.encode(), number, line.db or 0, line.expires_at_ms or 0)
            continue
        record = Record(_bytes(key), b"", number, line.db or 0, line.expires_at_ms or 0, line.type.lower())
        if record.type not in _VALUE_DECODERS:
            raise BadFile(
                f"the type is {line.type[:40]!r}, not one of {', '.join(_VALUE_DECODERS)}", number, record.key
            )
        try:
            elements = _fill(record, line)
        except (ValueError, RecursionError, CommandError) as error:
            raise BadFile(f"invalid {line.type}: {error}", number, record.key) from error
        if elements is None:
            yield record
        else:
            yield from in_parts(record, elements)
    if is_open:
        raise BadFile(f'the export is incomplete: it ends here, without the line {{"{MARKER}":"end"}}', number)


def _marker(text: str, number: int, reason: Exception) -> _Marker:
    """Decode the line that opens or closes an export. Raise `BadFile` with `reason` if `text` does neither."""
    try:
        marker = msgspec.json.decode(text.lstrip("\ufeff"), type=_Marker, strict=False)
    except (ValueError, RecursionError) as error:
        if f"`{MARKER}`" in str(reason):  # the line is meant as a marker
            raise BadFile(error, number) from error
        hint = "; if the file is one plain JSON object, give --format json" if number == 1 else ""
        raise BadFile(f"{reason}{hint}", number) from reason
    if marker.version != VERSION:
        raise BadFile(f"the export has version {marker.version}, and this release reads {VERSION}; upgrade", number)
    return marker


def _fill(record: Record, line: Line) -> list[Element] | None:
    """Complete `record` from `line`, and return its elements if it is a collection."""
    kind, value = record.type, line.value
    if (line.stream and kind != "stream") or (line.fields_expire_at_ms and kind != "hash"):
        raise ValueError("only a stream has `stream`, and only a hash has `fields_expire_at_ms`")
    value = _VALUE_DECODERS[kind].decode(msgspec.json.encode(value))  # faster than `convert`, which has no cache
    if kind in SCALARS:
        if line.more:
            raise ValueError("only a collection has `more`")
        record.value = _bytes(value)
        return None
    record.more = line.more
    if kind == "hash":
        fields: list[Element] = [(_bytes(name), _bytes(each)) for name, each in _pairs(value)]
        if line.fields_expire_at_ms:
            times = {_bytes(name): (b"%d" % ms,) for name, ms in _pairs(line.fields_expire_at_ms)}
            fields = [each + times.pop(each[0], ()) for each in fields]
            if times:
                raise ValueError("`fields_expire_at_ms` names a field that is not in `value`")
        return fields
    if kind == "zset":
        return [(_bytes(member), str(score).encode()) for member, score in value]
    if kind == "stream":
        if (found := line.stream) is not None:
            groups = [*map(_group_from_json, found.groups)]
            state = StreamContent([], _id(found.last_id), _id(found.max_deleted_id), found.entries_added, groups)
            record.stream = encode_stream_dump(state)
        return [(format_id(_id(entry_id)), *map(_bytes, words)) for entry_id, words in value]
    return [(_bytes(each),) for each in value]


def _bytes(text: _Text) -> bytes:
    return text.encode() if isinstance(text, str) else text.base64


def _pairs[Value](mapping: dict[str, Value] | list[tuple[_Text, Value]]) -> Iterable[tuple[_Text, Value]]:
    return mapping.items() if isinstance(mapping, dict) else mapping


def _id(text: str) -> Id:
    return parse_id(text.encode())


def _group_from_json(group: _Group) -> GroupContent:
    pending = {_id(one): Delivered(ms, count) for each in group.consumers for one, ms, count in each.pending}
    members = [
        ConsumerContent(_bytes(each.name), each.seen_at_ms, [_id(one[0]) for one in each.pending])
        for each in group.consumers
    ]
    read = -1 if group.entries_read is None else group.entries_read
    return GroupContent(_bytes(group.name), _id(group.last_id), read, pending, members)
