"""Keeps the UTC offsets of datetimes in MessagePack, whose timestamps have none.

Either of two forms is used, and a plain decoder reads the same instants from both:

- RFC 3339 text, if annotations turn all of it into datetimes again.
- Otherwise 96-bit timestamps, with the offset in the three digits below the microseconds, which Python does not use.
"""

import re
import struct
from contextlib import suppress
from datetime import UTC, timedelta, timezone
from typing import Any, Final

import msgspec
from msgspec.msgpack import Decoder, Ext

from raftkv.objects.values.value_parts import DICTS, plain_scalar
from raftkv.support.dates import datetime

_TIMESTAMP_HEADERS: Final = (b"\xd6\xff", b"\xd7\xff", b"\xc7\x0c\xff")
_TIMESTAMP_96: Final = re.compile(rb"\xc7\x0c\xff(.{12})", re.DOTALL)
_FIELDS: Final = struct.Struct(">Iq")
_QUARTER: Final = timedelta(minutes=15)
_ZERO_NS: Final = 196
"""Stands for no offset. With up to 96 quarter hours more or less, the digits still round down."""
_MAX_QUARTERS: Final = 96
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNCHANGED: Final = (bytes, bytearray, memoryview, Ext)
_encode: Final = msgspec.msgpack.Encoder().encode


def has_timestamp(data: bytes) -> bool:
    """Return whether the MessagePack `data` may contain an aware datetime."""
    return any(header in data for header in _TIMESTAMP_HEADERS)


def with_offsets(value: object, data: bytes, decoder: Decoder[Any]) -> bytes:
    """Return `data`, which is the plain encoding of `value`, or an equivalent that has the offsets."""
    if not has_timestamp(data):
        return data
    with suppress(TypeError, ValueError):
        plain = msgspec.to_builtins(value, enc_hook=plain_scalar, builtin_types=(*_UNCHANGED, datetime))
        if _has_offset(plain):
            expected = _encode(decoder.decode(data))
            for form in (
                msgspec.to_builtins(value, enc_hook=plain_scalar, builtin_types=_UNCHANGED),
                _with_timestamps(plain),
            ):
                with suppress(TypeError, ValueError):
                    if _encode(decoder.decode(other := _encode(form))) == expected:
                        return other
    return data


def decode(data: bytes | msgspec.Raw, decoder: Decoder[Any]) -> Any:
    """Decode `data`, with the offsets that its timestamps have."""
    value = decoder.decode(data)
    # msgspec has no hook for timestamps, so they get another extension type. That may hit other bytes, hence the check.
    marked, count = _TIMESTAMP_96.subn(b"\xc7\x0c\x7f\\1", bytes(data))
    if count:
        with suppress(TypeError, ValueError, OverflowError, struct.error):
            plain = msgspec.msgpack.decode(marked, ext_hook=_datetime)
            other = msgspec.convert(plain, decoder.type, dec_hook=decoder.dec_hook)
            if _encode(other) == _encode(value):
                return other
    return value


def _has_offset(value: object) -> bool:
    if isinstance(value, DICTS):
        return _has_offset([*value.items()])
    if isinstance(value, list | tuple):
        return any(map(_has_offset, value))
    return isinstance(value, datetime) and bool(value.utcoffset())


def _with_timestamps(value: object) -> object:
    if isinstance(value, DICTS):
        return {key: _with_timestamps(part) for key, part in value.items()}
    if isinstance(value, list | tuple):
        return [_with_timestamps(part) for part in value]
    return _timestamp(value) if isinstance(value, datetime) else value


def _timestamp(time: datetime) -> object:
    quarters, rest = divmod(time.utcoffset() or timedelta(), _QUARTER)
    if rest or not quarters:
        return time
    return Ext(-1, _FIELDS.pack(time.microsecond * 1000 + _ZERO_NS + quarters, (time - _EPOCH) // timedelta(seconds=1)))


def _datetime(code: int, data: memoryview) -> datetime:
    nanoseconds, seconds = _FIELDS.unpack(data)
    time, quarters = _EPOCH + timedelta(0, seconds, nanoseconds // 1000), nanoseconds % 1000 - _ZERO_NS
    return time.astimezone(timezone(quarters * _QUARTER)) if abs(quarters) < _MAX_QUARTERS else time
