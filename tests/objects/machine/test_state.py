"""A machine's state without a cluster: applying records, rollback and snapshots."""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import IntEnum
from typing import Annotated, NamedTuple
from uuid import UUID

import msgspec
import pytest

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.objects.machine import state as machine_state
from raftkv.objects.machine.records import Saved
from raftkv.objects.machine.state import MachineState, Outcome, Raised, Returned, Superseded
from tests.objects.machines import Account, Bank, NewBank


def deposit(state: MachineState, who: str, amount: int, time_ms: int) -> Outcome | None:
    """Apply a deposit."""
    return state.apply(msgspec.msgpack.encode(state.call("deposit", (who, amount), {})), time_ms)


def begun(kind: type[raftkv.Machine] = Bank) -> MachineState:
    """A state that takes deposits."""
    state = MachineState(kind)
    state.apply(state.activation_record({"deposit": 1}), 1)
    return state


def test_rollback_starts_from_the_loaded_snapshot() -> None:
    """Also where the state had commands of its own before it was loaded, as in a process that was far behind; the time goes on."""
    one, other = begun(), begun()
    deposit(other, "bob", 7, 1000)
    for number in range(3):
        deposit(one, "alice", 1, 2000 + number)
    other.restore(one.snapshot())
    assert other.machine == one.machine
    assert other.machine.now == one.machine.now == datetime.fromtimestamp(2.002, UTC)
    for state in (one, other):
        assert isinstance(deposit(state, "alice", -4, 3000), Raised)
        assert state.machine.now == datetime.fromtimestamp(3, UTC)
        assert deposit(state, "alice", 1, 4000) == Returned(4)
        assert isinstance(deposit(state, "bob", -1, 5000), Raised)
    assert other.machine == one.machine
    assert other.snapshot() == one.snapshot()


def test_the_state_is_saved_now_and_then_so_that_to_undo_stays_cheap(monkeypatch: pytest.MonkeyPatch) -> None:
    """However long nobody has asked for a checkpoint, few commands are run again after an exception."""
    monkeypatch.setattr(machine_state, "_MIN_REPLAY_BYTES", 1000)
    state = begun()
    for number in range(100):
        deposit(state, "alice", 1, number + 2)
        assert len(state._replay) <= 10
    assert isinstance(deposit(state, "alice", -101, 200), Raised)
    assert deposit(state, "alice", 1, 201) == Returned(101)


class Unit(IntEnum):
    """What a meter counts."""

    WATT = 1


class Shop(raftkv.Machine):
    """Keeps an order in two places."""

    orders: dict[str, list[int]] = field(default_factory=dict)
    queue: list[list[int]] = field(default_factory=list)

    @raftkv.command
    def place(self, name: str) -> None:
        """One more."""
        self.orders[name] = [100]
        self.queue.append(self.orders[name])

    @raftkv.command
    def fill(self, amount: int) -> int:
        """Fill the newest; what is left of it where it is known by name."""
        self.queue[-1][0] -= amount
        if amount < 0:
            raise ValueError(amount)
        return self.orders[max(self.orders)][0]


def test_state_with_a_shared_reference_is_not_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would be two objects in a process that begins with that. The state goes on as it is, also after a command that was undone; where
    commands are checked before, the first that does so is refused."""
    monkeypatch.setattr(machine_state, "_MIN_REPLAY_BYTES", 1)
    state = MachineState(Shop)
    state.apply(state.activation_record({"place": 1, "fill": 1}), 1)
    with pytest.raises(raftkv.InvalidRequest, match="one list is in two places"):
        state.dry_run(state.call("place", ("one",), {}))
    calls = [("place", "one", None), ("fill", 60, 40), ("fill", -1, Raised), ("fill", 30, 10)]
    for time_ms, (name, argument, outcome) in enumerate(calls, 2):
        come = state.apply(msgspec.msgpack.encode(state.call(name, (argument,), {})), time_ms)
        assert isinstance(come, Raised) if outcome is Raised else come == Returned(outcome)
    with pytest.raises(ValueError, match="one list is in two places"):
        state.snapshot()


class Defaulting(raftkv.Machine):
    """Begins with a dict that knows what is not in it, and does not come back as one."""

    counts: dict[str, int] = field(default_factory=lambda: defaultdict(int))

    @raftkv.command
    def add(self, name: str) -> int:
        """One more."""
        self.counts[name] += 1
        return self.counts[name]


class Counting(raftkv.Machine):
    """Has a type that does not come back at all."""

    counts: Counter[str] = field(default_factory=Counter)


class Meter(raftkv.Machine):
    """Counts in floats, as far as its annotations say."""

    total: float = 0
    least: Annotated[float, msgspec.Meta(ge=0)] | None = None
    readings: dict[str, list[float]] = field(default_factory=dict)
    unit: float | Unit = Unit.WATT

    @raftkv.command
    def read(self, place: str, value: int) -> None:
        """Keep `value` as it is."""
        self.total = self.least = value
        self.readings.setdefault(place, []).append(value)


def test_an_int_in_a_field_for_floats_stays_one() -> None:
    """A process that begins with a checkpoint would have 3.0 where the others have 3, and a large one would be another number."""
    one, other = MachineState(Meter), MachineState(Meter)
    one.apply(one.activation_record({"read": 1}), 1)
    one.apply(msgspec.msgpack.encode(one.call("read", ("cellar", 2**53 + 1), {})), 2)
    other.restore(one.snapshot())
    assert repr(other.machine) == repr(one.machine)
    assert str(2**53 + 1) in repr(other.machine)
    one.dry_run(one.call("read", ("cellar", 3), {}))


class Half(raftkv.Machine):
    """Has something in a field that is not of its type."""

    count: int = 8

    @raftkv.command
    def halve(self) -> None:
        """Divide, to a float."""
        self.count /= 2  # type: ignore[assignment]  # the mistake

    @raftkv.command
    def fail(self) -> None:
        """Recreate the state."""
        raise ValueError


def test_a_state_that_would_not_come_back_is_not_saved(monkeypatch: pytest.MonkeyPatch) -> None:
    """An unloadable checkpoint must not replace the log. The running state continues; with checks on, the command
    is refused."""
    monkeypatch.setattr(machine_state, "_MIN_REPLAY_BYTES", 1)
    state = MachineState(Half)
    state.apply(state.activation_record({"halve": 1, "fail": 1}), 1)
    with pytest.raises(raftkv.InvalidRequest, match="could not be saved"):
        state.dry_run(state.call("halve", (), {}))
    for _ in range(3):
        assert state.apply(msgspec.msgpack.encode(state.call("halve", (), {})), 2) == Returned(None)
        assert isinstance(state.apply(msgspec.msgpack.encode(state.call("fail", (), {})), 3), Raised)
    assert state.machine == Half(1)
    with pytest.raises(ValueError, match="Expected `int"):
        state.snapshot()


class Words(raftkv.Machine):
    """Takes the dicts and lists of its annotations for whatever is like one."""

    counts: dict[str, dict[str, int]] = field(default_factory=dict)
    pairs: list[list[str]] = field(default_factory=list)
    accounts: dict[str, Account] = field(default_factory=dict)
    notes: dict[str, object] = field(default_factory=dict)
    unit: int = 0

    @raftkv.command
    def count(self, text: str) -> int:
        """A Counter knows what is not in it."""
        return self.counts.setdefault(text, Counter(text))["?"]

    @raftkv.command
    def pair(self, one: str) -> None:
        """A tuple is not equal to the list that would come back."""
        self.pairs.append((one, one))  # type: ignore[arg-type]  # the mistake

    @raftkv.command
    def save(self, one: str) -> None:
        """Its class has more than the class that is announced."""
        self.accounts[one] = Savings(1, [], 2)

    @raftkv.command
    def note(self, one: str) -> None:
        """A text has no year."""
        self.notes[one] = self.now.date()

    @raftkv.command
    def choose(self, one: str) -> None:
        """A number has no name."""
        self.unit = Unit.WATT


@dataclass
class Savings(Account):
    """An account that bears interest."""

    rate: int = 0


@pytest.mark.parametrize("command", ["count", "pair", "save", "note", "choose"])
def test_a_type_that_no_annotation_names_is_restored(command: str) -> None:
    state, other = MachineState(Words), MachineState(Words)
    state.apply(state.activation_record({command: 1}), 1)
    call = state.call(command, ("a",), {})
    state.dry_run(call)
    assert isinstance(state.apply(msgspec.msgpack.encode(call), 2), Returned)
    other.restore(state.snapshot())
    assert repr(other.machine) == repr(state.machine)


class Box[Item](msgspec.Struct):
    """Holds something."""

    item: Item


class Point(NamedTuple):
    """Is a tuple, and comes back as what it is."""

    x: int


class Everything(raftkv.Machine):
    """Has objects of many types, each where an annotation names it."""

    boxes: dict[str, Box[Account] | None] = field(default_factory=dict)
    points: Annotated[tuple[Point, ...], msgspec.Meta(max_length=9)] = ()
    names: Sequence[set[str]] = field(default_factory=list)
    notes: dict[str, object] = field(default_factory=dict)
    times: dict[date, tuple[Decimal, UUID, Unit, time, timedelta, bytearray, bytes]] = field(default_factory=dict)
    last: datetime | None = None

    @raftkv.command
    def fill(self) -> None:
        """Put one of each in."""
        self.boxes["a"] = Box(Account(1, ["b"]))
        self.points += (Point(1),)
        self.names = [{"c"}]
        self.notes["d"] = [{"e": [None, self.now, self.now.astimezone(timezone(timedelta(0), "GMT"))]}]
        self.times[self.now.date()] = (Decimal(1), UUID(int=1), Unit.WATT, time(1), timedelta(1), bytearray(b"f"), b"g")
        self.last = self.now.replace(tzinfo=None)


def test_annotated_types_are_saved() -> None:
    """However they name it: as a part of a union, with a parameter or with a limit."""
    state, other = MachineState(Everything), MachineState(Everything)
    state.apply(state.activation_record({"fill": 1}), 1)
    state.dry_run(state.call("fill", (), {}))
    assert state.apply(msgspec.msgpack.encode(state.call("fill", (), {})), 2) == Returned(None)
    other.restore(state.snapshot())
    assert other.machine == state.machine


def test_the_first_state_is_one_that_comes_back() -> None:
    """What a process begins with is what another has from a checkpoint: no command succeeds here that would fail there."""
    state = MachineState(Defaulting)
    state.apply(state.activation_record({"add": 1}), 1)
    outcome = state.apply(msgspec.msgpack.encode(state.call("add", ("alice",), {})), 2)
    assert isinstance(outcome, Raised)
    assert isinstance(outcome.error, KeyError)
    with pytest.raises(raftkv.InvalidSettings, match="saved and restored"):
        MachineState(Counting)


def test_only_the_version_in_use_is_run() -> None:
    """What was encoded before a newer one came to be used does nothing, and says so."""
    state = begun(NewBank)
    old = msgspec.msgpack.encode(state.call("deposit", ("alice", 1), {}))
    assert state.apply(old, 10) == Returned(1)
    state.apply(state.activation_record({"deposit": 2}), 11)
    state.apply(state.activation_record({"deposit": 1}), 12)
    assert state.version("deposit") == 2
    assert state.apply(old, 13) == Superseded()
    assert deposit(state, "alice", 1, 14) == Returned(2)


def test_unknown_version_checkpoint_or_record_is_not_applied() -> None:
    """Neither a version, nor a checkpoint of a class that has one, nor a record that is none."""
    new, old = begun(NewBank), begun()
    agreed = new.activation_record({"deposit": 2})
    new.apply(agreed, 10)
    with pytest.raises(UnknownFormat, match="version 2 of the command deposit, which Bank does not have"):
        old.apply(agreed, 10)
    with pytest.raises(UnknownFormat, match="version 2 of the command deposit"):
        old.restore(new.snapshot())
    with pytest.raises(UnknownFormat, match="the snapshot does not match this Bank"):
        old.restore(b"what")
    with pytest.raises(raftkv.Corrupt, match="another program wrote it"):
        old.apply(b"what", 11)
    assert old.machine == Bank()


def test_a_command_that_is_not_the_same_twice_ends_the_following() -> None:
    """If a command raises only when it is replayed, the state is unknown."""

    class Moody(raftkv.Machine):
        @raftkv.command
        def deposit(self, who: str, amount: int) -> int:
            moods.pop()
            return amount

    moods = [1]
    state = begun(Moody)
    assert deposit(state, "alice", 1, 10) == Returned(1)
    with pytest.raises(raftkv.InvariantBroken, match=r"Moody\.deposit is not deterministic: replayed .* IndexError"):
        deposit(state, "alice", 1, 11)


def test_a_command_that_exits_is_one_that_raises() -> None:
    """It ends no process; want of memory is another matter, for others may have enough."""

    class Ending(raftkv.Machine):
        @raftkv.command
        def deposit(self, who: str, amount: int) -> int:
            raise SystemExit if amount else MemoryError

    state = begun(Ending)
    assert isinstance(deposit(state, "alice", 1, 10), Raised)
    with pytest.raises(MemoryError):
        deposit(state, "alice", 0, 11)


@pytest.mark.long
def test_a_command_may_call_as_deeply_everywhere() -> None:
    """The recursion limit must be the same when following, starting and replaying after an exception."""

    class Deep(raftkv.Machine):
        calls: int = 0

        def _down(self, more: int) -> int:
            return self._down(more - 1) + 1 if more else 0

        @raftkv.command
        def deposit(self, who: str, amount: int) -> int:
            self.calls += 1
            return self._down(amount)

    def within(frames: int, state: MachineState, amount: int) -> Outcome | None:
        return within(frames - 1, state, amount) if frames else deposit(state, "", amount, 1)

    def most(frames: int) -> int:
        """How deep a command may go that is run so far below the bottom of the stack; it is run again each time that it goes too deep."""
        state, deepest, too_deep = begun(Deep), 1, sys.getrecursionlimit()
        while too_deep - deepest > 1:
            amount = (deepest + too_deep) // 2
            if isinstance(within(frames, state, amount), Returned):
                deepest = amount
            else:
                too_deep = amount
        return deepest

    with ThreadPoolExecutor(1) as pool:  # the stack of a test is deep
        found = {pool.submit(most, frames).result() for frames in range(8)}
    assert len(found) == 1


def test_an_argument_with_invalid_utf8_is_an_unknown_format() -> None:
    state = begun()
    record = msgspec.msgpack.encode(state.call("deposit", ("alice", 1), {}))
    with pytest.raises(UnknownFormat, match=r"(?i)utf-8"):
        state.apply(record.replace(b"alice", b"\xfflice"), 1000)


def test_a_snapshot_with_an_impossible_time_is_an_unknown_format() -> None:
    saved = msgspec.msgpack.decode(begun().snapshot(), type=Saved)
    with pytest.raises(UnknownFormat, match="year"):
        begun().restore(msgspec.msgpack.encode(msgspec.structs.replace(saved, time_ms=2**63 - 1)))
