"""Values and class edits that lose no data are not refused."""

import itertools
import json
import logging
import math
from collections import Counter, OrderedDict
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from http import HTTPStatus
from random import Random
from typing import Any

import attrs
import msgspec
import pydantic
import pytest

from raftkv import InvalidRequest
from raftkv.objects.values.json_values import JsonValues
from raftkv.tasks.values import ValueCodec
from tests.objects import drawn_classes as drawn

Text, Whole, Real, Row = (type("Sub", (base,), {"__str__": lambda self: "other"}) for base in (str, int, float, list))
MIXED = {Text("key"): Row([Text("a"), Whole(1), Real(0.5), HTTPStatus.OK, Counter(a=Whole(1)), OrderedDict(a=1)])}
ticks = itertools.count(1)


class Model(pydantic.BaseModel):
    text: str
    anything: Any


@pytest.mark.parametrize("codec", [JsonValues, ValueCodec])
def test_subclasses_are_stored_as_json_dumps_writes_them(codec):
    """In collections and for tasks, with or without a type."""
    plain = json.loads(json.dumps(MIXED))
    for kind, value, expected in (
        (Any, MIXED, plain),
        (tuple[str, int, float], (Text("a"), Whole(1), Real(0.5)), ("a", 1, 0.5)),
        (set[str], {Text("a"), Text("b")}, {"a", "b"}),
        (Model, Model(text=Text("a"), anything=MIXED), Model(text="a", anything=plain)),
        (Order, Order(Text("a"), Whole(1)), Order("a", 1)),
    ):
        assert codec(kind).decode(codec(kind).encode(value)) == expected


def test_a_time_beside_a_subclass_keeps_its_offset():
    """Offsets take a second encoding."""
    codec, when = ValueCodec(Any), datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=2)))
    assert codec.decode(codec.encode([Text("a"), when]))[1].utcoffset() == when.utcoffset()


@dataclass
class Order:
    mail: str
    count: int
    total: int = field(init=False, default=0)
    loaded: int = field(default=0, compare=False)

    def __post_init__(self):
        self.mail, self.total, self.loaded = self.mail.lower(), 5 * self.count, next(ticks)
        self.label, self.created, self.notes = f"{self.count} items", next(ticks), []


def test_a_constructor_may_derive_and_normalise():
    """But what it would empty is data that would be lost."""
    values, order = JsonValues(Order), Order("a", 1)
    order.mail, order.count = "B", 2
    assert values.decode(values.encode(order)) == Order("b", 2)
    order.notes.append("fragile")
    with pytest.raises(InvalidRequest):
        values.encode(order)


@pytest.mark.parametrize(("kind", "default"), [(float, math.inf), (int, None), (Any, (1, 2)), (Any, object())])
def test_an_omitted_default_need_not_fit_json(kind, default):
    """Unknown fields are kept all the same."""
    sparse = msgspec.defstruct("Sparse", [("name", str), ("limit", kind, default)], omit_defaults=True)
    values = JsonValues(sparse)
    assert values.decode(values.encode(sparse("a"))) == sparse("a")
    assert json.loads(values.encode(values.decode(b'{"name":"a","more":1}'))) == {"name": "a", "more": 1}


def test_a_private_attribute_need_not_fit_json():
    """Unless another one would be lost with it."""

    @attrs.define
    class Service:
        _pin: int = 0
        _log: Any = logging.root

    values = JsonValues(Service)
    assert values.decode(values.encode(Service())) == Service()
    with pytest.raises(InvalidRequest):
        values.encode(Service(1234))


@pytest.mark.long
@pytest.mark.parametrize("edit", ["add", "remove", "rename", "default"])
def test_a_harmless_edit_is_never_refused(edit):
    """The new class may also use another library. It writes back what it has read, or a copy as in `modify`."""
    for seed in range(10):
        random = Random(seed)
        record = drawn.draw_record(random)
        old, new = (
            JsonValues(drawn.class_of(one, random.choice(drawn.LIBRARIES)))
            for one in (record, drawn.edited(random, record, edit))
        )
        stored = old.encode(drawn.data_of(record, seed))
        for value, derived in ((new.decode(stored), False), (deepcopy(new.decode(stored)), True)):
            assert old.peek(new.encode(value, stored, derived=derived)) == old.peek(stored), seed
