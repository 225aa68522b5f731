"""Hypothesis strategies for msgspec types, which generate the arguments for `raftkv verify machine`.

Most values come from small sets, so that commands touch the same data. A fully random name would never be used twice.
"""

import math
from datetime import UTC
from typing import Any, Final

import msgspec.inspect as types
from hypothesis import strategies as st

from raftkv.errors import InvalidSettings

Strategy = st.SearchStrategy[Any]

_MAX_INTEGER: Final = 10**9
"""The default bound on integers, small enough that their sums can still be stored."""
_NAMES: Final = st.sampled_from(["a", "b", "c"])
_LETTERS: Final = "abcAB 01ßé€\n\0\N{GRINNING FACE}"
"""A small alphabet, because drawing from all of Unicode would cost seconds."""
_PLAIN: Final[dict[type[types.Type], Strategy]] = {
    types.AnyType: st.none() | st.booleans() | st.integers(-1, 9) | _NAMES,
    types.NoneType: st.none(),
    types.BoolType: st.booleans(),
    types.DateType: st.dates(),
    types.TimeType: st.times(),
    types.TimeDeltaType: st.timedeltas(),
    types.UUIDType: st.uuids(),
    types.DecimalType: st.decimals(
        allow_nan=False, allow_infinity=False, min_value=-_MAX_INTEGER, max_value=_MAX_INTEGER, places=2
    ),
}


class Values:
    """Builds strategies for types. Those for classes are cached, because a class may have fields of its own type."""

    def __init__(self) -> None:
        self._made: dict[type, Strategy] = {}
        self._inside = False
        """Whether a field of a class is being visited. Collections there are kept small, since they may be recursive.
        """

    def of(self, kind: types.Type) -> Strategy:
        """Return a strategy for the type `kind`.

        Raises:
            InvalidSettings: The type is not supported.
        """
        if isinstance(kind, types.Metadata):
            return self.of(kind.type)
        if type(kind) in _PLAIN:
            return _PLAIN[type(kind)]
        match kind:
            case types.IntType():
                return _integers(kind)
            case types.FloatType():
                return _floats(kind)
            case types.BytesType() | types.ByteArrayType() | types.MemoryViewType():
                return st.binary(min_size=kind.min_length or 0, max_size=kind.max_length)
            case types.StrType():
                return _texts(kind)
            case types.DateTimeType():
                return st.datetimes(timezones=st.none() if kind.tz is False else st.just(UTC))
            case types.EnumType():
                return st.sampled_from(list(kind.cls))
            case types.LiteralType():
                return st.sampled_from(kind.values)
            case types.UnionType():
                return st.one_of([self.of(one) for one in kind.types])
            case types.TupleType():
                return st.tuples(*[self.of(one) for one in kind.item_types])
            case types.DictType() | types.FrozenDictType():
                keys, values = self.of(kind.key_type), self.of(kind.value_type)
                return st.dictionaries(keys, values, min_size=kind.min_length or 0, max_size=kind.max_length)
            case types.CollectionType():
                unique = isinstance(kind, types.SetType | types.FrozenSetType)
                min_size = kind.min_length or 0
                max_size = min_size + 2 if kind.max_length is None and self._inside else kind.max_length
                return st.lists(self.of(kind.item_type), min_size=min_size, max_size=max_size, unique=unique).map(
                    tuple
                )  # a tuple is hashable, so it can be a key
            case types.TypedDictType():
                return st.fixed_dictionaries({field.name: self.of(field.type) for field in kind.fields})
            case types.StructType() | types.DataclassType() | types.NamedTupleType():
                return self._of_class(kind)
        raise InvalidSettings(f"cannot generate values for {kind}")

    def _of_class(self, kind: types.StructType | types.DataclassType | types.NamedTupleType) -> Strategy:
        made = self._made
        if kind.cls not in made:
            made[kind.cls] = st.deferred(lambda: made[kind.cls])  # for recursive fields
            outside, self._inside = self._inside, True
            made[kind.cls] = st.builds(kind.cls, **{field.name: self.of(field.type) for field in kind.fields})
            self._inside = outside
        return made[kind.cls]


def _integers(kind: types.IntType) -> Strategy:
    low = kind.ge if kind.gt is None else kind.gt + 1
    high = kind.le if kind.lt is None else kind.lt - 1
    if low is None:
        low = min(-_MAX_INTEGER, _MAX_INTEGER if high is None else high)
    if high is None:
        high = max(_MAX_INTEGER, low)
    if kind.multiple_of is not None:
        return _multiples(kind.multiple_of, low, high)
    return st.integers(max(low, min(-1, high)), min(high, max(9, low))) | st.integers(low, high)


def _floats(kind: types.FloatType) -> Strategy:
    low, high = kind.ge if kind.gt is None else kind.gt, kind.le if kind.lt is None else kind.lt
    if kind.multiple_of is None:
        return st.floats(low, high, allow_nan=False, exclude_min=kind.gt is not None, exclude_max=kind.lt is not None)
    multiples = _multiples(
        kind.multiple_of, -_MAX_INTEGER if low is None else low, _MAX_INTEGER if high is None else high
    )
    return multiples.filter(lambda number: number not in {kind.gt, kind.lt})


def _multiples(unit: float, low: float, high: float) -> Strategy:
    return st.integers(math.ceil(low / unit), math.floor(high / unit)).map(lambda times: times * unit)


def _texts(kind: types.StrType) -> Strategy:
    if kind.pattern is not None:
        return st.from_regex(kind.pattern)
    if kind.min_length is None and kind.max_length is None:
        return _NAMES | st.text(_LETTERS, max_size=5)
    return st.text(_LETTERS, min_size=kind.min_length or 0, max_size=kind.max_length)
