"""A machine whose class changes keeps its data, or the program is refused."""

import itertools
import logging
import os
import socket
import subprocess
import sys
import threading
import time
from array import array
from collections import UserDict
from dataclasses import dataclass, field
from enum import Enum
from types import SimpleNamespace
from typing import ClassVar

import msgspec
import pytest

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.objects.machine.digests import difference, digest_of
from raftkv.objects.machine.outcomes import Outcomes
from raftkv.objects.machine.records import Call, Effect, Saved
from raftkv.objects.machine.shapes import changed_parameter, shape_of
from raftkv.objects.machine.state import MachineState, Returned
from tests.objects.conftest import eventually


class Till(raftkv.Machine):
    total: int = 0

    @raftkv.command
    def add(self, amount: int) -> None:
        if amount < 0:
            raise ValueError(amount)
        self.total += amount

    @raftkv.query
    def read(self) -> int:
        return self.total


class Limited(Till):
    @raftkv.command
    def add(self, amount: int) -> None:
        super().add(-1 if amount > 100 else amount)


class Doubling(Till):
    @raftkv.command
    def add(self, amount: int) -> None:
        super().add(2 * amount)


class Lenient(Till):
    @raftkv.command
    def add(self, amount: int) -> None:
        self.total += amount


class Large(Till):
    padding: str = "x" * 100_000


class LargeDoubling(Doubling):
    padding: str = "x" * 100_000


class Resetting(Till):
    resets: int = 0

    @raftkv.command
    def reset(self) -> None:
        self.total, self.resets = 0, self.resets + 1


@pytest.fixture
def name(request):
    return request.node.name


def save(machine):
    machine._replica._follower.take_snapshot()
    machine._replica._follower.wait_until_saved(10)


def has_stopped(machine):
    return not machine._replica._follower.following


@pytest.mark.parametrize(("kind", "how"), [(Limited, "raises"), (Doubling, "total differs"), (Lenient, "succeeds")])
def test_a_changed_command_is_refused_and_saves_nothing(node, name, kind, how):
    """Even though the first program is never closed. It goes on, and can be opened again."""
    old = Till.replicated(node, name)
    old.add(500)
    with pytest.raises(ValueError, match="-1"):
        old.add(-1)
    before = node.client.get(f"{name}:checkpoint"), node.client.xlen(name)
    with pytest.raises(UnknownFormat, match=how):
        kind.replicated(node, name)
    assert (node.client.get(f"{name}:checkpoint"), node.client.xlen(name)) == before
    with old, Till.replicated(node, name) as again:
        assert again.read() == 500


@pytest.mark.long
def test_a_running_program_stops_when_a_call_has_another_effect_in_it(node, name):
    """The caller's effect counts."""
    with Till.replicated(node, name) as old, Limited.replicated(node, name) as new:
        new.add(1)
        old.add(500)
        eventually(lambda: has_stopped(new))
        assert old.read() == 501


@pytest.mark.long
@pytest.mark.parametrize("closes", [True, False])
def test_a_large_state_is_compared_soon_after_a_call(node, name, closes):
    """After a pause or at the end, but not with each call, which would cost too much."""
    with Large.replicated(node, name) as old:
        assert not old._replica._state.check_is_due
        old.add(1)
        if closes:
            old.close()
            with LargeDoubling.replicated(node, name) as new:  # from the snapshot, which needs the comparison
                assert new.read() == 1
            return
        state = old._replica._state
        eventually(lambda: not state.unchecked_calls and state.outcomes.to_save()[-1].confirmed)
        with pytest.raises(UnknownFormat, match="total differs"):
            LargeDoubling.replicated(node, name)


@pytest.mark.long
def test_a_program_leaves_the_comparison_to_the_caller(node, name):
    """The changed program's own call has been compared. It closes before the other one compares its next call."""
    with Large.replicated(node, name) as old, LargeDoubling.replicated(node, name) as new:
        old._replica._closed.set()  # ends the periodic comparisons
        new._replica._closed.set()
        new.add(0)
        old._replica._compare_state(time.monotonic() + 10)
        old.add(1)
        assert new.consistent().read() == 2
    with Large.replicated(node, name) as again:
        assert again.read() == 1


@pytest.mark.long
def test_a_snapshot_is_not_uploaded_before_its_state_is_confirmed(node, name, monkeypatch):
    """A changed program takes one between a call and its receipt."""
    with Till.replicated(node, name) as old, Doubling.replicated(node, name) as new:
        before = node.client.get(f"{name}:checkpoint")
        saving, recorded, append_upkeep = threading.Event(), threading.Event(), new._replica._journal.append_upkeep

        def append_upkeep_later(*arguments):
            """The first receipt counts, and the thread that saves would write its own without `_recording`."""
            saving.set()
            recorded.wait(10)
            return append_upkeep(*arguments)

        monkeypatch.setattr(new._replica._journal, "append_upkeep", append_upkeep_later)
        with old._replica._recording, new._replica._recording:
            call = msgspec.structs.replace(old._replica._state.call("add", (5,), {}), id=b"call", checked=True)
            old._replica._follower.call(msgspec.msgpack.encode(call), 10)
            assert new.consistent().read() == 10
            new._replica._follower.take_snapshot()
            assert saving.wait(10)
            old._replica._record(b"call", time.monotonic() + 10)
            recorded.set()
        eventually(lambda: has_stopped(new))
        assert node.client.get(f"{name}:checkpoint") == before


def test_a_receipt_that_contradicts_an_earlier_one_is_ignored():
    """Two programs that disagree write theirs at once. If both counted, no class could replay the journal."""
    good, bad = Effect(False, {}, None, 0), Effect(True, {}, None, 0)
    outcomes = Outcomes([])
    for call_id in (b"1", b"2"):
        outcomes.add(call_id, "add", good)
    assert outcomes.confirm({b"1": good}) is None
    outcomes = Outcomes(outcomes.to_save())
    assert outcomes.confirm({b"1": bad, b"2": bad}) is None
    assert "succeeds in this program" in str(outcomes.confirm({b"2": bad}))


@pytest.mark.long
def test_a_change_can_be_accepted(node, name):
    """Once; the programs with the old state stop, and later ones need no flag."""
    with Till.replicated(node, name) as old:
        old.add(5)
        with Doubling.replicated(node, name, accept_changes=True) as new:
            eventually(lambda: has_stopped(old))
            with Doubling.replicated(node, name, accept_changes=True), Doubling.replicated(node, name) as later:
                later.add(1)
            assert new.consistent().read() == 12


@pytest.mark.long
def test_an_accepted_change_warns_once_of_the_calls_that_it_undoes(node, name, caplog):
    class Retired(Till):
        @raftkv.command
        def add(self, amount: int) -> int:
            raise RuntimeError("retired")

    with Till.replicated(node, name) as old:
        old.add(5)
        old.add(5)
        with Retired.replicated(node, name, accept_changes=True) as new:
            assert new.read() == 0
    (warning,) = [line for line in caplog.messages if "state_recomputed" in line and "add raises" in line]
    assert "raftkv backup create" in warning


@pytest.mark.long
def test_a_release_can_be_rolled_back_until_its_new_command_is_used(node, name):
    """Also after it has saved the state with a new field."""
    with Till.replicated(node, name) as old:
        old.add(1)
    with Resetting.replicated(node, name) as new:
        new.add(2)
        save(new)
    with Till.replicated(node, name) as old:
        assert old.read() == 3
    with Resetting.replicated(node, name) as new:
        new.reset()
    with pytest.raises(UnknownFormat, match="command reset"):
        Till.replicated(node, name)


@pytest.mark.long
def test_each_process_holds_a_new_command_back(node, name):
    """Whether it follows through a client or shares the node; one that has exited does not."""
    exited = subprocess.Popen([sys.executable, "-S", "-c", ""])
    exited.wait()
    with raftkv.connect(node.url) as client, Till.replicated(client, name) as old:
        new = Resetting.replicated(node, name)
        with pytest.raises(raftkv.Unavailable, match="not active"):
            new.reset()
        old.add(1)
    key, host = f"{name}:programs", socket.gethostname()
    node.client.hset(key, mapping={f"/{host}/{pid}/1": '{"add":[1]}' for pid in (exited.pid, os.getppid())})
    with new:
        with pytest.raises(raftkv.Unavailable, match="not active"):
            new.reset()
        node.client.hdel(key, f"/{host}/{os.getppid()}/1")
        new.reset()


def test_a_snapshot_with_a_used_field_needs_that_field():
    """One that still has its default may be dropped. A field with another type is refused, whatever it holds."""

    class Retyped(raftkv.Machine):
        total: str = ""

    new = MachineState(Resetting)
    MachineState(Till).restore(new.snapshot())
    new.machine.resets = 1
    with pytest.raises(UnknownFormat, match="field resets would be dropped"):
        MachineState(Till).restore(new.snapshot())
    with pytest.raises(UnknownFormat, match="total changed from int to str"):
        MachineState(Retyped).restore(new.snapshot())


class Renamed(raftkv.Machine):
    cents: int = 0

    @raftkv.command
    def add(self, amount: int) -> None:
        self.cents += 100 * amount

    @raftkv.query
    def read(self) -> int:
        return self.cents


class Migrating(Renamed):
    @staticmethod
    def migrate_fields(saved):
        return {"cents": 100 * saved["total"]}


class Forgetting(Renamed):
    @staticmethod
    def migrate_fields(saved):
        return saved


@pytest.mark.long
@pytest.mark.parametrize("saved", [False, True])
def test_a_renamed_field_needs_a_migration(node, name, saved):
    """Whether its data is in the snapshot or in the calls after it."""
    with Till.replicated(node, name) as old:
        old.add(1)
        if saved:
            save(old)
        old.add(2)
        for kind in (Renamed, Forgetting):
            with pytest.raises(UnknownFormat, match=r"field (total|cents)"):
                kind.replicated(node, name)
        with Migrating.replicated(node, name) as new:
            new.add(4)
            eventually(lambda: has_stopped(old))
    for kind in (Migrating, Renamed):
        with kind.replicated(node, name) as later:
            assert later.read() == 700
    with pytest.raises(UnknownFormat, match="field cents"):
        Till.replicated(node, name)


@dataclass
class Order:
    item: str


@dataclass
class CountedOrder:
    item: str
    quantity: int = 1


def shop(order_type):
    class Shop(raftkv.Machine):
        orders: list[order_type] = field(default_factory=list)

        @raftkv.command
        def place(self, order: order_type) -> None:
            self.orders.append(order)

    state = MachineState(Shop)
    state.apply(state.activation_record({"place": 1}), 1)
    return state


def test_data_without_shapes_or_digests_is_not_dropped_either():
    """Older releases wrote such snapshots and calls."""
    order = {"item": "tea", "quantity": 5}
    snapshot = msgspec.msgpack.encode([{"place": [1, ["order"]]}, 1, msgspec.msgpack.encode({"orders": [order]})])
    call = msgspec.msgpack.encode(["call", "place", 1, msgspec.msgpack.encode([order])])
    with pytest.raises(UnknownFormat, match=r"orders\[\]\.quantity"):
        shop(Order).restore(snapshot)
    with pytest.raises(UnknownFormat, match="quantity"):
        shop(Order).apply(call, 2)
    whole = shop(CountedOrder)
    whole.restore(snapshot)
    whole.apply(call, 2)
    assert whole.machine.orders == [CountedOrder("tea", 5)] * 2


def test_an_argument_is_stored_whole_or_refused():
    """Its defaults are filled in, and a field that the parameter's type lacks is an error."""
    call = shop(CountedOrder).call("place", ({"item": "tea"},), {})
    assert msgspec.msgpack.decode(call.arguments) == [{"item": "tea", "quantity": 1}]
    with pytest.raises(raftkv.InvalidRequest, match="no field quantity"):
        shop(Order).call("place", (CountedOrder("tea", 5),), {})


@dataclass
class Tree:
    children: list[Tree]


@pytest.mark.parametrize(
    ("old", "new", "change"),
    [
        (dict[str, list[Order]], dict[str, list[CountedOrder]], "x[][].quantity was added"),
        (tuple[int, CountedOrder | None], tuple[int, Order | None], "x[1].quantity was removed"),
        (list[int], list[int | None], "x[] changed from int to int | none"),
        (Enum("E", "A B"), Enum("E", "B A"), "x = 1 changed from A to B"),
        (Enum("E", "A"), Enum("F", "A B"), None),
        (Tree, Tree, None),
    ],
)
def test_shapes_differ_at_any_depth(old, new, change):
    """The names of classes do not count, and an enum may gain members."""
    assert changed_parameter(shape_of({"x": old}), shape_of({"x": new})) == change


def test_digests_ignore_only_what_loses_nothing():
    """They are stored, so the last line pins their definition."""

    def differs(one, other):
        return difference(digest_of({"x": one}, {}), digest_of({"x": other}, {}))

    assert differs({"a": {1, 9}, "b": [1, Order("t")]}, {"b": (1.0, CountedOrder("t")), "a": {9, 1}}) is None
    assert differs([Order("t")], [CountedOrder("t", 2)]) == "x.quantity"
    for one, other in (([[1], []], [[], [1]]), ([1, [2]], [[2], 1]), ({"a": 1}, {"b": 1}), (1, True), ("", None)):
        assert differs(one, other) == "x"
    assert digest_of({"x": {"a": [CountedOrder("t"), 1.5, None]}}, {}) == {
        "x": 479722810850178,
        "x.quantity": 247528148288389,
        "x.item": 18170063523956,
    }


class Generator:
    last = 0


class Hiding(raftkv.Machine):
    calls: int = 0
    last = 0
    seen: ClassVar[list[int]] = []
    log = logging.getLogger(__name__)

    def __post_init__(self):
        self.numbers, self.generator, self.table = itertools.count(), Generator(), {"a": [1]}

    @raftkv.command
    def act(self, how: str) -> int:
        self.calls += 1
        self.log.debug("%s", self.table)
        {
            "nothing": lambda: None,
            "last": lambda: setattr(self, "last", self.last + 1),
            "seen": lambda: self.seen.append(1),
            "numbers": lambda: next(self.numbers),
            "generator": lambda: setattr(self.generator, "last", 1),
            "table": lambda: self.table["a"].append(2),
        }[how]()
        return self.calls


@pytest.mark.long
def test_a_command_that_changes_what_is_not_a_field_is_undone(node, name):
    """In the instance or in the class. Reading such attributes is allowed."""
    with Hiding.replicated(node, name) as machine:
        for attribute in ("last", "seen", "numbers", "generator", "table"):
            with pytest.raises(raftkv.InvalidRequest, match=f"changes {attribute}, which is not a field"):
                machine.act(attribute)
        assert (machine.act("nothing"), Hiding.seen) == (1, [])
    with Hiding.replicated(node, name) as machine:
        assert machine.act("nothing") == 2


class Slotted:
    __slots__ = ("last",)


@pytest.mark.parametrize(
    ("make", "change"),
    [
        (SimpleNamespace, lambda held: setattr(held, "last", 1)),
        (Slotted, lambda held: setattr(held, "last", 1)),
        (type("Imported", (), {"__module__": eventually.__module__}), lambda held: setattr(held, "last", 1)),
        (UserDict, lambda held: held.update(last=1)),
        (lambda: array("b"), lambda held: held.append(1)),
    ],
)
def test_state_inside_other_objects_is_refused_too(make, change):
    """A snapshot would lose it. The third class belongs to another module of the program."""

    class Holding(raftkv.Machine):
        def __post_init__(self):
            self.held = make()

        @raftkv.command
        def act(self, changes: bool) -> None:
            if changes:
                change(self.held)

    state = MachineState(Holding)
    state.apply(state.activation_record({"act": 1}), 1)
    quiet, changing = (Call("act", 1, msgspec.msgpack.encode([flag]), b"id") for flag in (False, True))
    assert state.apply(msgspec.msgpack.encode(quiet), 2) == Returned(None)
    assert state.apply(msgspec.msgpack.encode(changing), 3).refused


def test_a_state_with_more_than_its_fields_is_not_saved():
    """The journal then keeps the calls. An older release has acknowledged the first; the second is in a nested record."""
    state = MachineState(Hiding)
    state.apply(state.activation_record({"act": 1}), 1)
    assert state.apply(msgspec.msgpack.encode(Call("act", 1, msgspec.msgpack.encode(["last"]))), 2) == Returned(1)
    with pytest.raises(ValueError, match="changes last"):
        state.snapshot()
    state = shop(Order)
    state.machine.orders.append(Order("tea"))
    assert msgspec.msgpack.decode(state.snapshot(), type=Saved).shape["orders[].item"] == ["str"]
    state.machine.orders[0].note = "green"
    with pytest.raises(ValueError, match=r"Order\.note"):
        state.snapshot()
