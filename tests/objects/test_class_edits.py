"""Old and new classes run side by side and restart: every acknowledged write is still there, or a program was refused."""

import copy
from contextlib import ExitStack, suppress
from dataclasses import field
from random import Random

import msgspec
import pytest

import raftkv
from raftkv.errors import UnknownFormat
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

    def check(self, key, found, elements=sorted):
        release, data = self.written[key]
        missing = list(drawn.missing(self.records[release], data, found, elements))
        assert not missing, (self.name, self.edit, self.library, key)


def _touch(record, value):
    """Change every record within `value` in place."""
    (value.__setitem__ if isinstance(value, dict) else value.__setattr__)("touched", 1)
    for one in record:
        with suppress(KeyError):
            for part in [] if isinstance(one.kind, str) else drawn.records_in(one, drawn.get(value, one.name)):
                _touch(one.kind, part)
    return value


def _write_to_dicts(case, node):
    dicts = [raftkv.ReplicatedDict(node, case.name, kind) for kind in case.kinds]
    for number in range(4):
        key, writer, other = str(number), number % 2, 1 - number % 2
        data = drawn.data_of(case.records[writer], number)
        dicts[writer][key] = data
        case.written[key] = writer, data
        duplicate = case.random.choice([lambda value: value, copy.copy, copy.deepcopy])

        def touch(value, other=other, duplicate=duplicate):
            return _touch(case.records[other], duplicate(value))

        items, way = dicts[other], case.random.randrange(3)
        try:
            if way == 0:
                items.modify(key, touch)
            elif way == 1:
                assert items.compare_and_set(key, items[key], touch(items[key]))
            else:
                items[key] = touch(items[key])
        except REFUSALS:
            assert case.edit == "retype" or duplicate is copy.deepcopy, case.name
        else:
            assert drawn.get(_read(case, node, key), "touched") == 1


def _read(case, node, key):
    """Read with the writer's class, or with the other if that has stored a field in its new type, such as 1 as 1.0."""
    writer, _ = case.written[key]
    try:
        return raftkv.ReplicatedDict(node, case.name, case.kinds[writer])[key]
    except raftkv.Undecodable:
        assert case.edit == "retype", case.name
        return raftkv.ReplicatedDict(node, case.name, case.kinds[1 - writer])[key]


@pytest.mark.long
def test_dicts_keep_every_write(make_node):
    """Each release changes the values that the other has written."""
    cases = [Scenario(seed, drawn.EDITS[:-1], drawn.LIBRARIES) for seed in range(scaled(400))]
    with make_node() as node:
        for case in cases:
            _write_to_dicts(case, node)
    with node:
        for case in cases:
            for key in case.written:
                # A release that declares a list as a set stores it without duplicates.
                case.check(key, _read(case, node, key), set if case.edit == "retype" else sorted)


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


@pytest.mark.long
def test_machines_keep_every_write(make_node, caplog):
    """One of the releases always opens afterwards, and both do if the new one only has a field that it does not use."""
    cases = [Scenario(seed, drawn.EDITS, drawn.MACHINE_LIBRARIES) for seed in range(scaled(240))]
    with make_node() as node, raftkv.connect(node.url) as client:
        for case in cases:
            _write_to_machines(case, node, client)
    with node:
        for case in cases:
            opened = 0
            for kind in case.machines:
                caplog.clear()
                with suppress(UnknownFormat), kind.replicated(node, case.name) as machine:
                    found, opened = machine.read(), opened + 1
                    if "default_changed" in caplog.text:
                        assert (case.edit, case.library) == ("default", "sparse struct"), case.name
                        continue
                    for key in case.written:
                        case.check(key, found[key])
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
