"""An annotation whose name is imported only under TYPE_CHECKING is refused with an error that names it and the class."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar

import pytest

import raftkv
from raftkv.objects.machine.state import MachineState
from raftkv.objects.values.json_values import JsonValues
from raftkv.tasks.signature import Signature

if TYPE_CHECKING:
    from uuid import UUID


@dataclass
class Line:
    article: UUID | None = None


@dataclass
class Order:
    lines: list[Line]


class WithField(raftkv.Machine):
    article: UUID | None = None


class WithConstant(raftkv.Machine):
    DEFAULT: ClassVar[UUID | None] = None


class WithRecord(raftkv.Machine):
    order: Order | None = None


class WithParameter(raftkv.Machine):
    @raftkv.command
    def add(self, article: UUID) -> None: ...


class WithResult(raftkv.Machine):
    @raftkv.query
    def last(self) -> Order: ...


@pytest.mark.parametrize("kind", [WithField, WithConstant, WithRecord, WithParameter, WithResult])
def test_a_machine_is_refused(kind):
    with pytest.raises(raftkv.InvalidSettings, match=f"{kind.__name__}.*'UUID'.*TYPE_CHECKING"):
        MachineState(kind)


@pytest.mark.parametrize(("kind", "name"), [(Line, "Line"), (list[Order], "Order")])
def test_a_value_type_is_refused(kind, name):
    with pytest.raises(raftkv.InvalidSettings, match=f"{name}.*UUID"):
        JsonValues(kind)


def test_a_task_is_refused():
    def ship(order: Order): ...

    with pytest.raises(raftkv.InvalidSettings, match=r"ship.*'UUID'"):
        Signature("ship", ship)


def test_a_state_with_such_a_record_in_an_untyped_field_is_not_saved():
    class Loose(raftkv.Machine):
        part: Any = None

    state = MachineState(Loose)
    state.machine.part = Line()
    with pytest.raises(ValueError, match=r"'UUID'.*the field part"):
        state.snapshot()
