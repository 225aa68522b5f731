"""A machine without declared types, whose later releases are made by editing its source.

An edit is a dict that maps old text to new text.
"""

import sys
from contextlib import contextmanager
from decimal import Decimal
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import msgpack
from msgspec.structs import replace

from raftkv.objects.machine.records import TypedSaved
from raftkv.objects.machine.state import MachineState

SOURCE = """
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum
from typing import NamedTuple

import raftkv

FEE = 1
SCALE = 1

class Kind(Enum):
    CARD = 1
    CASH = 2

@dataclass
class Line:
    who: str
    count: int

class Shop(raftkv.Machine):
    money: dict = field(default_factory=dict)
    kinds: dict = field(default_factory=dict)
    lines: list = field(default_factory=list)
    limit: int = 10

    @raftkv.command
    def pay(self, who: str, amount: Decimal) -> None:
        self.money[who] = self.money.get(who, 0) + SCALE * (amount - FEE)
        self.kinds[who] = Kind.CARD

    @raftkv.command
    def order(self, who: str, number: int) -> None:
        if number > self.limit:
            raise ValueError("too many")
        self.lines.append(Line(who, number))
"""
CALLS = [("pay", "a", Decimal("10.50")), ("pay", "a", Decimal("10.50")), ("order", "a", 3), ("order", "a", 30)]


@contextmanager
def release(edit, hook="", hook_name="migrate_fields"):
    """Yield the edited class. `hook` is a line of `migrate_fields` that changes the saved fields `s`."""
    source = SOURCE
    for old, new in edit.items():
        assert old in source
        source = source.replace(old, new)
    if hook:
        source += f"\n    @staticmethod\n    def {hook_name}(s):\n        {hook}\n        return s\n"
    with TemporaryDirectory() as directory:
        path = Path(directory, "shop.py")
        path.write_text(source)
        spec = spec_from_file_location("edited_shop", path)
        module = sys.modules[spec.name] = module_from_spec(spec)
        try:
            spec.loader.exec_module(module)
            yield module.Shop
        finally:
            del sys.modules[spec.name]


def first_snapshot(edit=None, *, has_history=True):
    """Return the snapshot after `CALLS`, of which the last fails. An old machine has outgrown its call history."""
    with release(edit or {}) as kind:
        state = MachineState(kind)
        state.apply(state.activation_record({"pay": 1, "order": 1}), 0)
        for name, *arguments in CALLS:
            state.apply(msgpack.encode(replace(state.call(name, arguments, {}), id=b"id")), 1)
        saved = msgpack.decode(state.snapshot(), type=TypedSaved)
    return msgpack.encode(saved if has_history else replace(saved, history=None))


def reopened(snapshot, edit, hook="", *, accept=False, hook_name="migrate_fields"):
    """Return the repr of the edited machine after it has loaded `snapshot`, saved it, and restarted."""
    with release(edit, hook, hook_name) as kind:
        state, restarted = MachineState(kind, accept_changes=accept), MachineState(kind)
        state.restore(snapshot)
        restarted.restore(state.snapshot())
    assert repr(restarted.machine) == repr(state.machine)
    return repr(state.machine)
