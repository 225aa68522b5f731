"""Relates the parts of a Python value to the parts of its JSON, for every kind of record that a value may contain."""

import builtins
import json
import sys
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from raftkv.objects.values.pydantic_values import fields_of, is_model, is_root_model
from raftkv.objects.values.record_fields import field_names
from raftkv.support.dates import date, date_class, plain_date

DICTS: Final[tuple[type[dict[Any, Any]], ...]] = (dict, getattr(builtins, "frozendict", dict))
"""Python 3.15's `frozendict` is no subclass of `dict`."""
SCALARS: Final = frozenset({str, int, float, bool, type(None)})
UNKNOWN: Final = object()
"""Stands for the Python object of a part of the JSON that cannot be related to one."""


def plain_scalar(value: object) -> object:
    """Return an instance of a subclass of str, int or float as `json.dumps` writes it, and a NumPy scalar as Python's.

    A subclass of `date` or `datetime`, such as freezegun's or pandas', becomes that class if nothing is lost.
    This is an ``enc_hook`` for msgspec.
    """
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int.__int__(value)
    if isinstance(value, float):
        return float.__float__(value)
    if isinstance(value, date) and not getattr(value, "nanosecond", 0):  # pandas' NaT has NaN here
        return plain_date(value)
    if is_numpy_scalar(value) and (plain := _from_numpy(value)) is not None:
        return plain
    raise TypeError(f"Encoding objects of type {type(value).__name__} is unsupported")


def real_date(kind: Any, value: object) -> object:
    """A ``dec_hook`` for an annotation that was evaluated while freezegun had replaced `date` and `datetime`."""
    real = date_class(kind)
    return value if real is None else msgspec.convert(value, real)


def is_numpy_scalar(value: object) -> bool:
    """Return whether `value` is a scalar of NumPy, which is not imported for this."""
    return isinstance(value, getattr(sys.modules.get("numpy"), "generic", ()))


def _from_numpy(value: Any) -> object:
    """Return the equal Python scalar, or None if there is none."""
    kind = value.dtype.kind
    if kind == "f":
        return float(value) if float(value) == value or value != value else None
    if kind in "mM":
        plain = value.item()
        if isinstance(plain, int):  # nanoseconds, or beyond the range of Python's types
            rounded = value.astype(f"{kind}8[us]")
            plain = rounded.item() if rounded == value else None
        return None if isinstance(plain, int) else plain
    return value.item() if kind in "biuS" else None


def walk(value: object) -> Iterator[tuple[str, object]]:
    """Yield `value` and its parts at any depth, each before its own parts, with paths such as ``.lines[0]``."""
    left, seen = [("", value)], set()
    while left:
        path, one = left.pop()
        yield path, one
        if type(one) not in SCALARS and id(one) not in seen:
            seen.add(id(one))
            left += [(path + step, part) for step, part in reversed(_steps(one))]


def _steps(value: object) -> list[tuple[str, object]]:
    if isinstance(value, DICTS):
        keys = [(".keys()", key) for key in value if type(key) is not str]
        return keys + [(f"[{key!r}]", part) for key, part in value.items()]
    if isinstance(value, list | tuple):
        return [(f"[{index}]", part) for index, part in enumerate(value)]
    if isinstance(value, set | frozenset):
        return [("", member) for member in value]
    if is_model(value):
        return [(f".{name}", part) for name, part in fields_of(value).items()]
    return [(f".{name}", getattr(value, name, None)) for name in field_names(value) or ()]


def parse(stored: bytes) -> Any:
    """Parse JSON so that encoding it again keeps every number digit for digit."""
    return _parser.decode(stored.decode())


def _verbatim(number: str) -> msgspec.Raw:
    return msgspec.Raw(number.encode())


_parser: Final = json.JSONDecoder(parse_float=_verbatim, parse_constant=_verbatim)


def text(node: Any) -> bytes:
    """Return bytes that are equal for equal JSON. Unlike ``==``, they distinguish 1 from true."""
    return msgspec.json.encode(node, order="sorted")


def is_container(node: Any) -> bool:
    """Return whether the JSON `node` is an object or an array."""
    return isinstance(node, dict | list)


def has_positions(value: object) -> bool:
    """Return whether `value`, which is stored as an array, is a record whose fields are known by position."""
    return isinstance(value, msgspec.Struct) or hasattr(value, "_fields")


def children(value: Any, node: Any) -> Iterator[tuple[Any, object]]:
    """Yield (key or index, Python object) for each element of `node`, which is the JSON of `value`."""
    while is_root_model(value):
        value = value.root
    found = fields_of(value) if is_model(value) else value if field_names(value) is None else as_stored(value)
    if isinstance(node, list):
        items = found if isinstance(found, list | tuple) and len(found) >= len(node) else [UNKNOWN] * len(node)
        yield from zip(range(len(node)), items, strict=False)
    elif not isinstance(found, DICTS):
        yield from ((key, UNKNOWN) for key in node)
    elif len(found) == len(node) and not all(type(key) is str for key in found):
        yield from zip(node, found.values(), strict=True)
    else:
        yield from ((key, found.get(key, UNKNOWN)) for key in node)


def contents(value: object) -> Iterable[object]:
    """Return the elements or field values of `value`."""
    if isinstance(value, list | tuple | set | frozenset):
        return value
    if isinstance(value, DICTS) or is_model(value):
        return fields_of(value).values()
    return [getattr(value, name, None) for name in field_names(value) or ()]


def as_stored(record: object) -> dict[str, object] | list[object]:
    """Return a record's fields as its JSON has them: by encoded name, or by position for an array-like Struct."""
    names = field_names(record) or []
    values = [getattr(record, name, msgspec.UNSET) for name in names]
    if isinstance(record, msgspec.Struct):
        config, names = record.__struct_config__, list(record.__struct_encode_fields__)
        if config.tag_field is not None:
            names, values = [config.tag_field, *names], [config.tag, *values]
        if config.array_like:
            return values
    return {name: value for name, value in zip(names, values, strict=True) if value is not msgspec.UNSET}


def with_defaults(value: object) -> object:
    """Return `value` with its records as dicts and lists, so that no field is omitted for having its default."""
    if type(value) in SCALARS:
        return value
    if field_names(value) is not None:
        value = as_stored(value)
    if isinstance(value, DICTS):
        return {key: with_defaults(part) for key, part in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [with_defaults(part) for part in value]
    return value


def types_in(kind: Any) -> Iterator[msgspec.inspect.Type]:
    """Yield msgspec's description of the type `kind` and of every type within it."""
    seen: dict[int, object] = {}
    found: list[object] = [msgspec.inspect.type_info(kind)]
    while found:
        one = found.pop()
        if isinstance(one, tuple):
            found += one
        elif isinstance(one, msgspec.inspect.Type | msgspec.inspect.Field) and id(one) not in seen:
            seen[id(one)] = one
            found += [getattr(one, name) for name in one.__struct_fields__]
            if isinstance(one, msgspec.inspect.Type):
                yield one
