"""Checks that Python 3.15's frozendict is walked as a dict is. It needs no cluster."""

from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from functools import reduce
from typing import Any

import raftkv
from raftkv.objects.machine.state import MachineState
from raftkv.objects.values.json_values import JsonValues
from raftkv.tasks.signature import Signature

FROZEN = frozendict  # noqa: F821 # a builtin of Python 3.15
PRICE, NOON = Decimal("1.50"), datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=2)))


@dataclass
class Line:
    price: Decimal


class Shop(raftkv.Machine):
    part: Any = None
    declared: FROZEN[str, Any] = FROZEN()
    lines: FROZEN[str, Line] = FROZEN()

    @raftkv.query
    def echo(self, value: Any) -> Any:
        return value

    @raftkv.query
    def show(self) -> dict:
        return self.declared


class Renamed(raftkv.Machine):
    moved: Any = None

    @staticmethod
    def migrate_fields(saved):
        return {"moved": FROZEN(price=2 * saved["declared"]["price"], **saved["lines"])}


def through_task(value, kind=Any):
    def task(value: kind): ...

    signature = Signature("task", task)
    return signature.decode_arguments(signature.encode_arguments([value], {}))[0][0]


def through_collection(value, kind=None):
    values = JsonValues(kind)
    return values.decode(values.encode(value))


def through_query(value):
    return MachineState(Shop).query("echo", (value,), {}, True)


def outcome(send, value):
    try:
        return repr(send(value))
    except raftkv.InvalidRequest as error:
        return str(error).replace("frozendict", "dict")


def check_values():
    for make in (
        lambda kind: kind(count=1),
        lambda kind: [kind(price=PRICE, inner=kind({date.min: (1,)}))],
        lambda kind: kind(at=NOON),
        lambda kind: kind(part=object()),
        lambda kind: reduce(lambda inner, _: kind(part=inner), range(150), 1),
    ):
        for send in (through_task, through_collection, through_query):
            assert outcome(send, make(FROZEN)) == outcome(send, make(dict)), outcome(send, make(FROZEN))
    for send in (through_task, through_collection):
        for kind, part in ((Line, Line(PRICE)), (Decimal, PRICE), (Any, PRICE), (Any, NOON)):
            assert repr(send(FROZEN(a=part), FROZEN[str, kind])) == repr(FROZEN(a=part)), (send, kind)
        assert send(FROZEN(price=PRICE), Line) == Line(PRICE)


def check_states():
    state, reopened, renamed = MachineState(Shop), MachineState(Shop), MachineState(Renamed)
    state.machine = Shop([FROZEN({date.min: PRICE})], FROZEN(price=PRICE), FROZEN(tea=Line(PRICE)))
    for other in (reopened, renamed):
        other.restore(state.snapshot())
    assert repr(reopened.machine) == repr(state.machine)
    assert reopened.query("show", (), {}, True) == {"price": PRICE}
    assert repr(renamed.machine.moved) == repr(FROZEN(price=2 * PRICE, tea={"price": PRICE}))
    state.machine.declared = FROZEN(one=(shared := []), other=shared)
    with suppress(ValueError):
        state.snapshot()
        raise AssertionError("a list that is in two places was saved")


if __name__ == "__main__":
    check_values()
    check_states()
