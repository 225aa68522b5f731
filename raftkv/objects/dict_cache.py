"""How a dict finds its items in the cache of an embedded node (`kv.reads.answer_cache`).

All dicts of one name share a table, whatever their value types. A cell has the stored data, which each read decodes
into a new copy. If that is a short JSON scalar, which is immutable, the cell has the decoded value too. The second
``d[key]`` copies that value into a plain dict, which is shared by the dicts that accept the same scalars.
"""

import re
from collections.abc import Hashable
from types import NoneType, UnionType
from typing import Any, Final, Union, get_args, get_origin

import msgspec

_SCALARS: Final[frozenset[type]] = frozenset({str, int, float, bool, NoneType})
_MAX_SCALAR_BYTES: Final = 4 << 10
"""Keeping a longer string twice would slow its first read, and crowd out other items."""
_INTEGER_FIELD: Final = re.compile(rb"\xff(0|-?[1-9][0-9]{0,19})")
_decode: Final = msgspec.json.Decoder().decode


def item_key(field: bytes) -> Hashable:
    """Return the key of `field` in the table. A `str` or `int` is its own, so that a hit need not encode it.

    Other keys go by their field, because Python's equality is not that of fields: ``Decimal(3) == 3``.
    """
    if field.startswith(b"\xff"):
        return int(field[1:]) if _INTEGER_FIELD.fullmatch(field) else field
    try:
        return field.decode()
    except UnicodeDecodeError:
        return field


def scalar_in(stored: bytes | None) -> object:
    """Return the short JSON scalar that `stored` is, or else `...`."""
    if stored is None or len(stored) > _MAX_SCALAR_BYTES or stored.startswith((b"{", b"[", b"!")):
        return ...
    try:
        value = _decode(stored)
    except ValueError, RecursionError:
        return ...
    return value if type(value) in _SCALARS else ...


def unchanged_scalars(kind: object) -> frozenset[type]:
    """Return the types of the scalars that the value type `kind` neither converts nor checks."""
    if kind is None or kind is Any:
        return _SCALARS
    members = get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,)
    if all(type(member) is type and member in _SCALARS for member in members):
        return _SCALARS.intersection(members)
    return frozenset()
