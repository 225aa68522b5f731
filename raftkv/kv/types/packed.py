"""The packed layout: the elements of a small hash or set as one byte string, which is the end of its value row.

::

    mark u8, then for each element in the order of insertion:   0xF5  name  0xF6  value

Inside a name or value, 0xF7, 0xF5 and 0xF6 are escaped as 0xF7 followed by "0", "1" and "2". UTF-8 has none of these
bytes. So an element is found by one substring search and changed by one splice, without decoding the others. The
search runs backwards, which CPython does twice as fast here.

The mark is `SHORT` until a name or value has had more than `SHORT_BYTES`. All numbers here are machine rules, since
version 3. `kv.types.hash_set` chooses the layout, counts the elements and charges the costs.
"""

from typing import Final

from raftkv.errors import StateDamaged

SHORT: Final = b"s"
LONG: Final = b"l"

SHORT_BYTES: Final = 64
FEW_ELEMENTS: Final = 128
"""This many short elements always fit. Both numbers are the limits of a listpack in Redis's configuration file."""

MAX_ELEMENTS: Final = 512
MAX_BYTES: Final = 16 << 10
"""More short elements fit up to these limits. The first is Redis's built-in default for hashes and sets of integers."""

MAX_LONG_BYTES: Final = 2 << 10
"""The limit once an element was long. Redis keeps no order then, so the row stays only while it is cheap to rewrite."""

SEPARATOR: Final = b"\xf5"
_VALUE: Final = b"\xf6"
_ESCAPE: Final = b"\xf7"
ESCAPE_BYTE: Final = _ESCAPE[0]
_LONG_BYTE: Final = LONG[0]


def get(data: bytes, name: bytes) -> bytes | None:
    """Return the value of the element `name`, or None."""
    head = _head(name)
    start = data.rfind(head)
    if start < 0:
        return None
    start += len(head)
    end = data.find(SEPARATOR, start)
    value = data[start:] if end < 0 else data[start:end]
    return unescape(value) if ESCAPE_BYTE in value else value


def put(data: bytes, count: int, name: bytes, value: bytes, any_size: bool = False) -> tuple[bytes, bool] | None:
    """Set one of `count` elements in place, or append it. With `any_size`, it always fits and the mark is `LONG`.

    Returns:
        The new string and whether the element is new, or None if the elements no longer fit.
    """
    if len(name) > SHORT_BYTES or len(value) > SHORT_BYTES or any_size:
        if len(name) + len(value) > MAX_LONG_BYTES and not any_size:
            return None
        if data[0] != _LONG_BYTE:
            data = LONG + data[1:]
    head = _head(name)
    if not value.isascii():
        value = escape(value)
    start = data.rfind(head)
    new = start < 0
    if new:
        data += head + value
    else:
        start += len(head)
        end = data.find(SEPARATOR, start)
        data = b"".join((data[:start], value, b"" if end < 0 else data[end:]))
    if any_size:
        return data, new
    if len(data) > MAX_LONG_BYTES and data[0] == _LONG_BYTE:
        return None
    count += new
    return (data, new) if count <= FEW_ELEMENTS or (count <= MAX_ELEMENTS and len(data) <= MAX_BYTES) else None


def remove(data: bytes, name: bytes) -> bytes:
    """Remove the existing element `name`."""
    start = data.rfind(_head(name))
    if start < 0:
        raise damaged()
    end = data.find(SEPARATOR, start + 1)
    return data[:start] if end < 0 else data[:start] + data[end:]


def decode(data: bytes, count: int) -> tuple[list[bytes], list[bytes]]:
    """Return the names and the values of the `count` elements.

    Raises:
        StateDamaged: `data` does not hold that many.
    """
    parts = data.replace(_VALUE, SEPARATOR).split(SEPARATOR)
    if len(parts) != 2 * count + 1 or parts[0] not in (SHORT, LONG):
        raise damaged()
    if ESCAPE_BYTE in data:
        parts = [unescape(part) if ESCAPE_BYTE in part else part for part in parts]
    return parts[1::2], parts[2::2]


def _head(name: bytes) -> bytes:
    return SEPARATOR + (name if name.isascii() else escape(name)) + _VALUE


def escape(data: bytes) -> bytes:
    """Return `data` without separators."""
    return data.replace(_ESCAPE, b"\xf70").replace(SEPARATOR, b"\xf71").replace(_VALUE, b"\xf72")


def unescape(data: bytes) -> bytes:
    """Undo `escape`."""
    return data.replace(b"\xf72", _VALUE).replace(b"\xf71", SEPARATOR).replace(b"\xf70", _ESCAPE)


def damaged() -> StateDamaged:
    """Return the error for a string that no write can have produced."""
    return StateDamaged("a packed collection in the state is corrupt; restart the node to fetch the state from a peer")
