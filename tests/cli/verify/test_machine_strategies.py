"""The values that are generated for command parameters."""

import enum
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest
from hypothesis import HealthCheck, find, given, settings
from hypothesis import strategies as st
from msgspec import Meta, Struct

from raftkv.errors import InvalidSettings
from raftkv_cli.verify.machine_strategies import Values
from tests.scale import scaled


class Colour(enum.Enum):
    """An enum."""

    RED = "r"
    BLUE = "b"


class Tree(Struct, frozen=True, tag="tree", array_like=True):
    """A type that has itself in a field."""

    name: str
    parts: tuple[Tree, ...] = ()


@dataclass
class Person:
    """A dataclass."""

    name: str
    born: date | None = None
    tags: list[str] = field(default_factory=list)


class Point(NamedTuple):
    """A tuple with names."""

    x: int
    y: float


class Options(TypedDict, total=False):
    """A dict with names."""

    size: int


KINDS: list[Any] = [
    None, bool, int, float, str, bytes, bytearray, date, time, datetime, timedelta, UUID, Decimal, Any, Colour, Tree, Person, Point,
    Options, Literal["a", 1], int | str | None, list[int], set[int], frozenset[str], tuple[int, ...], tuple[int, str], dict[str, list[int]],
    dict[Tree, int], dict[int, Person], set[Point], list[Tree],
    Annotated[int, Meta(gt=3, lt=6)], Annotated[int, Meta(ge=2**40)], Annotated[int, Meta(le=-(2**40))],
    Annotated[int, Meta(multiple_of=99)], Annotated[float, Meta(gt=0, le=1)], Annotated[float, Meta(gt=0, multiple_of=0.5)],
    Annotated[bytes, Meta(min_length=9)],
    Annotated[str, Meta(min_length=2, max_length=3)], Annotated[str, Meta(pattern="^[a-c]+$")],
    Annotated[list[int], Meta(min_length=1, max_length=2)], Annotated[datetime, Meta(tz=False)], Annotated[datetime, Meta(tz=True)],
]  # fmt: skip


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_a_value_of_each_type_is_one(kind: Any) -> None:
    """What is drawn comes back from a record as a value of the type, which keeps all its rules."""

    @settings(max_examples=scaled(30), database=None, deadline=None, suppress_health_check=list(HealthCheck))
    @given(Values().of(msgspec.inspect.type_info(kind)))
    def check(value: object) -> None:
        msgspec.msgpack.decode(msgspec.msgpack.encode(value), type=kind)

    check()


@pytest.mark.long
def test_small_values_come_again_and_others_come_too() -> None:
    """Two random texts would hardly ever be the same, and a command would never meet what another has left."""
    texts = Values().of(msgspec.inspect.type_info(str))
    options = settings(database=None, suppress_health_check=list(HealthCheck))
    assert find(st.tuples(texts, texts), lambda pair: pair[0] == pair[1] != "", settings=options)
    assert find(texts, lambda text: not text.isascii(), settings=options)
    assert find(Values().of(msgspec.inspect.type_info(int)), lambda number: abs(number) > 1000, settings=options)


def test_a_type_without_values_is_refused() -> None:
    """The message names it."""
    with pytest.raises(InvalidSettings, match="cannot generate values for"):
        Values().of(msgspec.inspect.type_info(msgspec.Raw))
