"""The other half of `test_class_edits`: an edit that loses nothing is not refused."""

from dataclasses import dataclass, field
from enum import Enum
from random import Random
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.objects.machine.records import Control
from raftkv.objects.machine.state import MachineState
from tests.objects import drawn_classes as drawn
from tests.scale import scaled


@dataclass
class Point:
    x: int


class PointDict(TypedDict):
    x: int


class PointTuple(NamedTuple):
    x: int


def release(kind, padding=0, refactored=False):
    """Return a machine that stores values of `kind`. The refactored one has another parameter name and result."""

    class Log(raftkv.Machine):
        items: list[kind] = field(default_factory=list)
        pad: str = "x" * padding

        @raftkv.command
        def add(self, item: kind) -> float:
            self.items.append(item)
            return 0.1 + 0.2

        @raftkv.query
        def read(self) -> list[kind]:
            return self.items

    class Refactored(Log):
        @raftkv.command
        def add(self, entry: kind) -> float:
            self.items += [entry]
            return 0.3

    return Refactored if refactored else Log


def reopened(node, name, old, new, value, *, replays):
    """Store `value` with the class `old` and then with `new`. Return what `new` holds."""
    with old.replicated(node, name) as machine:
        machine.add(value)
        machine._replica._compare_after_calls(30)
        if replays:
            machine._replica._follower.close()  # as if its process had died
    with new.replicated(node, name) as machine:
        machine.add(value)
        return machine.read()


ANNOTATIONS = [
    (dict, dict[str, Any], {"a": 1}),
    (list, tuple[str, ...], ["a"]),
    (Any, str, "a"),
    (int, float | None, 1),
    (str, Literal["a", "b"], "a"),
    (str, UUID, str(UUID(int=1))),
    (dict, PointDict, {"x": 1}),
    (Enum("E", "A B"), Enum("E", "RENAMED"), 1),
]


@pytest.mark.parametrize(
    ("old", "new", "value", "replays"),
    [*((*edit, True) for edit in ANNOTATIONS), (dict, Point, {"x": 1}, False), (tuple, PointTuple, [1], False)],
)
def test_a_better_annotation_opens(node, request, old, new, value, replays):
    """The last two change the digest of the state, so they need the snapshot of a clean close."""
    found = reopened(node, request.node.name, release(old), release(new), value, replays=replays)
    assert found == [msgspec.convert(value, new)] * 2


@pytest.mark.long
@pytest.mark.parametrize("replays", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        (dict, Point, {"x": 1, "y": 2}),
        (Any, str, 1),
        (list, set[int], [1, 1]),
        (Enum("E", "A B"), Enum("E", "B A"), 1),
    ],
)
def test_an_annotation_that_does_not_fit_the_data_is_refused(node, request, old, new, value, replays):
    """Whether the data is in a call or in the snapshot."""
    with pytest.raises(UnknownFormat):
        reopened(node, request.node.name, release(old, 5000), release(new, 5000), value, replays=replays)


@pytest.mark.long
def test_random_harmless_edits_open(node):
    """A record gains a field or moves to another library, in a small or large state, after a close or a crash."""
    for seed in range(scaled(150)):
        random = Random(seed)
        record, padding = drawn.draw_record(random), random.choice([0, 20_000])
        records = record, drawn.edited(random, record, random.choice(["add", "default", "command"]))
        old, new = (drawn.class_of(one, random.choice(["dataclass", "struct", "attrs"])) for one in records)
        machines = release(old, padding), release(random.choice([new, new | None]), padding, random.random() < 0.5)
        data = drawn.data_of(record, seed)
        found = reopened(node, f"random{seed}", *machines, data, replays=random.random() < 0.5)
        assert [list(drawn.missing(record, data, one)) for one in found] == [[], []], seed


@pytest.mark.long
def test_a_snapshot_at_close_leaves_recent_entries_to_other_programs(node):
    """One that had to load the snapshot would not learn the results of its calls."""
    with release(int).replicated(node, "recent") as machine:
        machine.add(1)
        length, pointer = node.client.xlen("recent"), node.client.get("recent:checkpoint")
    assert (node.client.xlen("recent"), node.client.get("recent:checkpoint") != pointer) == (length, True)


def replay(old, new, value):
    """Open the class `new` on a journal with one call of `old`, after which the state was never compared."""
    writer, reader = MachineState(old), MachineState(new)
    activation = writer.activation_record({"add": 1})
    call = msgspec.msgpack.encode(msgspec.structs.replace(writer.call("add", (value,), {}, 1), id=b"id"))
    for state in (writer, reader):
        state.apply(activation, 1)
        state.apply(call, 2)
    reader.apply(msgspec.msgpack.encode(Control(receipt=writer.outcomes.receipt(b"id"))), 3)
    reader.finish_opening()


def test_without_a_comparison_of_the_state_arguments_and_results_decide():
    """Nothing else would reveal the change."""
    replay(release(dict), release(Point), {"x": 1})
    with pytest.raises(UnknownFormat, match="field y"):
        replay(release(dict), release(Point), {"x": 1, "y": 2})
    with pytest.raises(UnknownFormat, match="another result"):
        replay(release(int), release(int, refactored=True), 1)
