"""A value that is decoded exactly as it was given skips the checks, and is stored as if it had passed them."""

import enum
import random
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec
import pydantic
import pytest

import raftkv
from raftkv.objects.values import json_values
from raftkv.objects.values.identical import is_identical

Colour = enum.Enum("Colour", "RED")


class Lean(msgspec.Struct, omit_defaults=True):
    a: Any = 1
    b: list[int] = []


@dataclass
class Plain:
    a: Any = 1
    b: float = 0.5
    when: datetime | None = None
    colour: Colour = Colour.RED


@dataclass(slots=True)
class Slotted:
    a: Any
    b: float = field(init=False, default=0.5)


@dataclass
class Derived:
    a: Any
    b: int = field(init=False, default=0)


@dataclass
class Emptied:
    a: Any

    def __post_init__(self):
        self.b = []


class Model(pydantic.BaseModel):
    a: Any = 1
    b: int = pydantic.Field(0, exclude=True)
    numbers: dict[int, int] = {}
    _private: int = 0


class Loose(pydantic.BaseModel, extra="allow"):
    a: Any = pydantic.Field(1, alias="A")


TIMES = [datetime(2020, 1, 1, tzinfo=zone) for zone in (UTC, None, timezone(timedelta(seconds=61)))]
USUAL = [0, 1, True, 1.0, "a", None]
UNUSUAL = [-0.0, float("nan"), 2**70, b"a", (1,), {1}, Colour.RED, UUID(int=1), date(2020, 1, 1), Decimal("1.10")]


def part(rng, depth=0):
    if depth > 2 or rng.random() < 0.5:
        return rng.choice(USUAL * 4 + UNUSUAL + TIMES)
    parts = [part(rng, depth + 1) for _ in range(rng.randrange(3))]
    return rng.choice([parts, {rng.choice(["a", "b", "c", 1, True]): one for one in parts}])


MAKERS = {
    None: part,
    dict[int, Any]: lambda rng: {rng.choice([1, 2, 1.0, True, "1"]): part(rng)},
    Lean: lambda rng: Lean(part(rng)),
    Plain: lambda rng: Plain(part(rng), rng.choice([1, 1.0, True]), rng.choice([None, *TIMES])),
    Slotted: lambda rng: Slotted(part(rng)),
    Derived: lambda rng: Derived(part(rng)),
    Emptied: lambda rng: Emptied(part(rng)),
    Model: lambda rng: Model.model_construct(a=part(rng), numbers={rng.choice([1, 1.0]): 1}),
    Loose: lambda rng: Loose(A=part(rng), more=part(rng)),
}


def stored(codec, value):
    try:
        return codec.encode(value)
    except raftkv.InvalidRequest as error:
        return str(error)


@pytest.mark.filterwarnings("ignore")
def test_random_values_are_stored_or_refused_as_after_the_checks(monkeypatch):
    rng, identical = random.Random(1), set()

    def recorded(value, back):
        return is_identical(value, back) and not identical.add(kind)

    for kind, make in MAKERS.items():
        codec = json_values.JsonValues(kind, "values")
        for _ in range(120):
            value = make(rng)
            if kind in (Plain, Slotted, Derived, Emptied, Model, Loose) and rng.random() < 0.2:
                object.__setattr__(value, "b" if kind is Slotted else rng.choice(["b", "c", "_d"]), part(rng))
            monkeypatch.setattr(json_values, "is_identical", lambda *_: False)
            expected = stored(codec, value)
            monkeypatch.setattr(json_values, "is_identical", recorded)
            assert stored(codec, value) == expected, f"stored differently: {value!r}"
    assert identical >= MAKERS.keys() - {Derived, Emptied}
