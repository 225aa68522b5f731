"""Fuzzes what a `Machine` stores: a snapshot, which may be empty, and the journal records that follow it."""

from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from enum import Enum

import msgspec
from msgspec.structs import replace

import raftkv
from raftkv.errors import Corrupt, UnknownFormat
from raftkv.objects.machine.records import Control
from raftkv.objects.machine.state import MachineState, fingerprint
from tests.fuzz.checks import Recipe, expect, last_piece, piece
from tests.fuzz.target import Target


@dataclass
class Order:
    item: str
    quantity: int = 1


class Status(Enum):
    PAID = 1


class Shop(raftkv.Machine):
    orders: list[Order] = field(default_factory=list)
    notes: dict = field(default_factory=dict)

    @raftkv.command
    def place(self, order: Order) -> int:
        self.orders.append(order)
        if order.quantity < 1:
            raise ValueError("nothing was ordered")
        return len(self.orders)


def run(data):
    """Check that the data is refused with a documented error, or gives a state that survives a snapshot."""
    recipe, state = Recipe(data), MachineState(Shop)
    with suppress(Corrupt, UnknownFormat):
        if snapshot := recipe.piece():
            state.restore(snapshot)
        while recipe:
            state.apply(recipe.piece(), 1_000)
        saved = state.snapshot()
        again = MachineState(Shop)
        again.restore(saved)
        expect(fingerprint(again.machine) == fingerprint(state.machine), "a snapshot has changed the state")


def seeds():
    """Return a journal with every kind of record, the snapshot after it, that with more records, and a typed one."""
    state = MachineState(Shop)
    records = []

    def append(record):
        records.append(record if isinstance(record, bytes) else msgspec.msgpack.encode(record))
        state.apply(records[-1], 1_000)

    append(state.activation_record({"place": 1}))
    for call_id, quantity in ((b"", 1), (b"first", 2), (b"second", 0)):
        append(replace(state.call("place", (Order("tea", quantity),), {}), id=call_id, checked=True))
    append(Control(probe=b"probe"))
    snapshot = state.snapshot()
    append(Control(receipt=state.outcomes.receipt(b"probe")))
    journal = b"".join(map(piece, [b"", *records[:-1]]))
    plain = [journal + last_piece(records[-1]), last_piece(snapshot), piece(snapshot) + last_piece(records[-1])]
    append(state.call("place", (Order("milk"),), {}))  # the typed snapshot's history
    state.machine.notes = {Status.PAID: (Order("tea"), {Decimal(1)}, defaultdict(list), datetime.min)}
    return [*plain, last_piece(state.snapshot())]


TARGET = Target("machines", run, seeds)
