"""Old and new classes run side by side and restart: every acknowledged write is still there, or a program was refused."""

import copy
from contextlib import ExitStack, suppress
from dataclasses import field
from random import Random

import msgspec
import pytest

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.objects.machine.digests import difference
from raftkv.objects.machine.journal import Journal
from raftkv.objects.machine.loading import restored, state_digest
from raftkv.objects.machine.records import Saved
from raftkv.objects.machine.state import MachineState
from tests.objects import drawn_classes as drawn
from tests.scale import scaled
from tests.waiting import DEADLINE_SECONDS, wait_until

REFUSALS = (raftkv.InvalidRequest, raftkv.Undecodable, raftkv.Unavailable, raftkv.Uncertain, UnknownFormat)


class Scenario:
    """A class, its edit, and the writes that were acknowledged, by key: (release, data)."""

    def __init__(self, seed, edits, libraries):
        self.random = random = Random(seed)
        self.name, self.edit, self.library = f"case{seed}", edits[seed % len(edits)], random.choice(libraries)
        old = drawn.draw_record(random)
        self.records = old, drawn.edited(random, old, self.edit)
        self.kinds = [drawn.class_of(record, self.library) for record in self.records]
        self.written = {}
        self.with_floats = set()
        """The keys in which the other release has stored an int of the writer as a float."""

    def check(self, key, found, expected=None):
        release, data = self.written[key]
        missing = list(drawn.missing(self.records[release], expected or data, found))
        assert not missing, (self.name, self.edit, self.library, key)


def _touch(record, value):
    """Change every record within `value` in place."""
    (value.__setitem__ if isinstance(value, dict) else value.__setattr__)("touched", 1)
    for one in record:
        with suppress(KeyError):
            for part in [] if isinstance(one.kind, str) else drawn.records_in(one, drawn.get(value, one.name)):
                _touch(one.kind, part)
    return value


def _same(value):
    return value


def _write_to_dicts(case, node):
    dicts = [raftkv.ReplicatedDict(node, case.name, kind) for kind in case.kinds]
    for number in range(4):
        key, writer, other = str(number), number % 2, 1 - number % 2
        data = drawn.data_of(case.records[writer], number)
        dicts[writer][key] = data
        case.written[key] = writer, data
        duplicate = case.random.choice([_same, copy.copy, copy.deepcopy])

        def touch(value, other=other, duplicate=duplicate):
            return _touch(case.records[other], duplicate(value))

        items, way = dicts[other], case.random.randrange(3)
        try:
            if way == 0:
                items.modify(key, touch)
            elif way == 1:
                assert items.compare_and_set(key, items[key], touch(items[key]))
            else:
                unknown = None if duplicate is _same else "keep"
                items = raftkv.ReplicatedDict(node, case.name, case.kinds[other], unknown_fields=unknown)
                items[key] = touch(items[key])
        except REFUSALS:
            assert case.edit == "retype" or duplicate is copy.deepcopy, case.name
        else:
            if duplicate is copy.deepcopy:
                _expect_types_of(case, other, key)
            assert drawn.get(_read(case, node, key), "touched") == 1


def _expect_types_of(case, release, key):
    """Changed copies in a list count as new records, which `release` stores with its sets and floats."""
    writer, data = case.written[key]

    def convert(written, stored, value):
        if (written.kind, stored.kind) == ("int", "float"):
            case.with_floats.add(key)
        return set(value) if (written.kind, stored.kind) == ("list", "set") else value

    records = case.records[writer], case.records[release]
    case.written[key] = writer, drawn.converted(*records, data, convert, everywhere=False)


def _read(case, node, key):
    """Read with the writer's class. Only Pydantic takes 1.0 for an int; the others then need the other class."""
    writer, _ = case.written[key]
    items = raftkv.ReplicatedDict(node, case.name, case.kinds[writer])
    if key not in case.with_floats or case.library == "pydantic":
        return items[key]
    assert key in items.undecodable(), case.name
    return raftkv.ReplicatedDict(node, case.name, case.kinds[1 - writer])[key]


@pytest.mark.long
def test_dicts_keep_every_write(make_node):
    """Each release changes the values that the other has written."""
    seeds = sorted({*range(scaled(400)), 143, 383})  # these two store a list as a set, and an int as a float
    cases = [Scenario(seed, drawn.EDITS[:-1], drawn.LIBRARIES) for seed in seeds]
    with make_node() as node:
        for case in cases:
            _write_to_dicts(case, node)
    with node:
        for case in cases:
            for key in case.written:
                case.check(key, _read(case, node, key))


def _machine(case, release, as_argument, unused):
    """Return the class of a release. Its command takes a record, or builds one without setting the fields `unused`."""
    record, kind = case.records[release], case.kinds[release]
    skips = release == 1 and case.edit == "command"

    class Store(raftkv.Machine):
        items: dict[str, kind] = field(default_factory=dict)

        @raftkv.command
        def put(self, key: str, value: kind if as_argument else None) -> None:
            if not (skips and key == "1"):
                self.items[key] = value if as_argument else msgspec.convert(drawn.data_of(record, key, unused), kind)

        @raftkv.query
        def read(self) -> dict[str, kind]:
            return self.items

    return Store


def _write_to_machines(case, node, client):
    random = case.random
    as_argument, unused = random.random() < 0.3, ("added",) * (random.random() < 0.6)
    case.machines = [_machine(case, release, as_argument, unused) for release in (0, 1)]
    case.is_harmless = case.edit == "add" and unused and not as_argument and case.library != "typed dict"
    joins_at = random.randrange(3)
    with ExitStack() as stack:
        programs = {0: stack.enter_context(case.machines[0].replicated(node, case.name))}
        for number in range(5):
            release = random.choice(list(programs))
            key, data = str(number), drawn.data_of(case.records[release], str(number), unused)
            try:
                if number == joins_at:
                    programs[1] = stack.enter_context(case.machines[1].replicated(client, case.name))
                if as_argument and case.edit == "retype":  # crossing calls have a test of their own
                    programs[release].consistent().read()
                programs[release].put(key, data if as_argument else None)
                if key in programs[release].read():
                    case.written[key] = release, data
            except REFUSALS:
                assert not case.is_harmless, case.name
            if random.random() < 0.3:
                follower = random.choice(list(programs.values()))._replica._follower
                follower.take_snapshot()
                follower.wait_until_saved(10)


def _with_new_defaults(case, release, node):
    """Return the values that change in `release`, because the other release has saved them without its own default."""
    if (case.edit, case.library) != ("default", "sparse struct"):
        return {}

    def convert(saved, loaded, value):
        is_omitted = not isinstance(value, list | set) and value == drawn.default_of(saved)
        return drawn.default_of(loaded) if is_omitted else value

    saved = msgspec.msgpack.decode(Journal(node, case.name).load()[1], type=Saved)
    machine = restored(case.machines[release], saved.state)
    if not difference(saved.digest, state_digest(machine)):  # its own snapshot, or one without that default
        return {}
    written = {key: data for key, (_, data) in case.written.items() if key in machine.items}
    records = case.records[1 - release], case.records[release]
    loaded = {key: drawn.converted(*records, data, convert) for key, data in written.items()}
    return {key: data for key, data in loaded.items() if data != written[key]}


@pytest.mark.long
def test_machines_keep_every_write(make_node, caplog):
    """One of the releases always opens afterwards, and both do if the new one only has a field that it does not use."""
    seeds = sorted({*range(scaled(240)), 172})  # this one changes an omitted default
    cases = [Scenario(seed, drawn.EDITS, drawn.MACHINE_LIBRARIES) for seed in seeds]
    with make_node() as node, raftkv.connect(node.url) as client:
        for case in cases:
            _write_to_machines(case, node, client)
    with node:
        for case in cases:
            opened = 0
            for release, kind in enumerate(case.machines):
                caplog.clear()
                expected = _with_new_defaults(case, release, node)
                with suppress(UnknownFormat), kind.replicated(node, case.name) as machine:
                    found, opened = machine.read(), opened + 1
                    assert ("default_changed" in caplog.text) == bool(expected), case.name
                    for key in case.written:
                        case.check(key, found[key], expected.get(key))
            assert opened >= (2 if case.is_harmless else 1), case.name


def _with_omitted_default(default):
    class Job(msgspec.Struct, omit_defaults=True):
        tries: int = default

    class Jobs(raftkv.Machine):
        jobs: list[Job] = field(default_factory=list)

    return MachineState(Jobs), Job


@pytest.mark.parametrize("default", [3, 5])
def test_a_change_of_an_omitted_default_applies_to_saved_records_with_a_warning(caplog, default):
    old, job = _with_omitted_default(3)
    old.machine.jobs += [job(3), job(4)]
    new, _ = _with_omitted_default(default)
    new.restore(old.snapshot())
    assert [job.tries for job in new.machine.jobs] == [default, 4]
    assert ("default_changed" in caplog.text) == (default == 5)


def _tagged(kind):
    """Return a machine class whose command takes tags of type `kind`, always as version 1."""

    class Store(raftkv.Machine):
        keys: list[str] = field(default_factory=list)

        @raftkv.command
        def put(self, key: str, tags: kind) -> None:
            self.keys.append(key)

        @raftkv.query
        def read(self) -> list[str]:
            return self.keys

    return Store


def test_a_parameter_may_become_a_list_between_two_runs(make_node, monkeypatch):
    """No call is left to replay, so this works without a new version, as it does in 0.4.0."""
    monkeypatch.setattr("raftkv.objects.machine.proxy._CLOSE_SECONDS", DEADLINE_SECONDS)  # time to save the state
    with make_node() as node:
        with _tagged(str).replicated(node, "store") as old:
            old.put("a", "red")
        with _tagged(list[str]).replicated(node, "store") as new:
            new.put("b", ["red"])
            assert new.read() == ["a", "b"]


def test_a_class_with_both_parameter_types_opens_after_crossing_calls(make_node):
    """Each release makes a call before it has read the other's, so neither can replay the journal."""
    kinds = _tagged(str), _tagged(list[str])
    with make_node() as node, raftkv.connect(node.url) as client:
        with kinds[0].replicated(node, "store") as old, kinds[1].replicated(client, "store") as new:
            follower, call = new._replica._follower, new._replica._state.call("put", ("b", ["red"]), {})
            with follower.lock:  # the new release applies nothing meanwhile
                old.put("a", "red")
                follower.submit(msgspec.msgpack.encode(call), lambda outcome: None)
                wait_until("the old release to stop", lambda: not old._replica._follower.following)
        for kind in kinds:
            with pytest.raises(UnknownFormat, match="different parameters"):
                kind.replicated(node, "store")
        with _tagged(str | list[str]).replicated(node, "store") as both:
            assert both.read() == ["a", "b"]
