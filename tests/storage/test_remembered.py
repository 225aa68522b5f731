"""Everything that the log remembers survives every operation, and the restart after it. `remembered` has the model."""

import inspect
import sys
from dataclasses import fields
from itertools import count, product
from random import Random

import msgspec
import pytest

from raftkv.sim.env.disk import Crashed, Survival
from raftkv.storage import identity
from raftkv.storage.state.directory import Current, StateDirectory
from raftkv.storage.wal import hard_state, manifest, replay
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.wal import LogWrite, RecoveredLog, Wal
from raftkv.storage.wal.writer import WalWriter
from tests.scale import scaled
from tests.storage import remembered
from tests.storage.remembered import MANY_LOST, LogOperations, Remembered, StateOperations, names_of, new_directory

KINDS = {name: kind for kind in (StateOperations, LogOperations) for name in names_of(kind)}
LOG, STATE = names_of(LogOperations), names_of(StateOperations)
LOST = (MANY_LOST, 1, 0)
THREADED = ("use_the_writer", "clear_uncertain_tail_in_the_writer")


def apply(directory, name):
    getattr(KINDS[name](directory), name)()


def run(names, *, lost=MANY_LOST, checks_each=True):
    """Run the operations, and check the open directory and a start after a loss of power.

    If it `checks_each` operation so, it ends with a graceful shutdown. Otherwise only the operation `restart` has one.
    """
    directory = new_directory(lost)
    try:
        for name in names:
            apply(directory, name)
            if checks_each:
                directory.check()
                directory.copy().open_after(Survival.LOST).check_start()
        directory.close() if checks_each else directory.check()
        directory.open_after(Survival.LOST).check_start()
    except Exception as error:
        error.add_note(f"at {name} in {names}, with {lost} lost entries")
        raise


@pytest.mark.parametrize("name", KINDS)
def test_an_operation_keeps_the_marks_and_invents_none(name):
    for lost in LOST:
        run([name], lost=lost)


@pytest.mark.parametrize("first", KINDS)
def test_every_pair_of_operations_keeps_everything(first):
    for second in LOG if first in LOG else STATE:
        run([first, second], checks_each=False)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first", KINDS)
def test_every_three_operations_keep_everything(first):
    for others in product(LOG if first in LOG else STATE, repeat=2):
        run([first, *others], checks_each=False)


@pytest.mark.parametrize("seed", range(scaled(25)))
def test_a_long_sequence_keeps_everything(seed):
    rng = Random(seed)
    run(rng.choices(rng.sample(sorted(KINDS), 12), k=20), lost=LOST[seed % 3])


def crash_in_each_disk_operation(*earlier, name, kind=""):
    """Crash in each operation of the disk whose name begins with `kind`."""
    for number in count(1):
        directory = new_directory()
        for one in earlier:
            apply(directory, one)
        directory.disk.ask_crash = _crash_at(number, kind)
        try:
            apply(directory, name)
        except Crashed:
            directory.disk.ask_crash = None
            directory.copy().open_after(Survival.LOST).check_start()
            directory.open_after(Survival.CLEAN).check_start()
        else:
            return


def _crash_at(number, kind):
    steps = count(1)
    return lambda operation, *place: Survival.LOST if operation.startswith(kind) and next(steps) == number else None


@pytest.mark.parametrize("name", [name for name in KINDS if name not in THREADED])
def test_a_crash_within_an_operation_leaves_what_was_there_before_or_after(name):
    crash_in_each_disk_operation(name=name, kind="sync")


@pytest.mark.exhaustive
@pytest.mark.parametrize("first", LOG)
def test_a_crash_within_a_second_operation_leaves_what_was_there_before_or_after(first):
    for name in sorted(set(LOG).difference(THREADED)):
        crash_in_each_disk_operation(first, name=name)


# The model is complete.

READERS = {
    Wal: "begin check_not_deleted deleted_file first_index freed_by_compaction hard_state has_reserve is_sealed "
    "last_index read recovered_now room_bytes segments size_bytes stores_up_to term_at uncertain_through",
    WalWriter: "backlog_bytes freed_by_compaction fsync_age_seconds last_fsync_seconds read retry room_bytes segments "
    "size_bytes usual_fsync_seconds wait_inline",
    CorruptLog: "accepts begin configuration discard_damaged_state last_index needed read term_at",
    StateDirectory: "add_checkpoint discard_damaged_state free_bytes freed_by_drop generation installed quarantined "
    "link_checkpoint set_aside size_bytes store",
    replay: "is_used segment_ids survey_log",
    manifest: "load_manifest",
    hard_state: "encode_slot inspect_hard_state",
    identity: "cluster_id identity_exists random_incarnation read_identity",
}
"""The public names that change nothing which this directory remembers. Every other one needs an operation."""


def test_the_operations_call_everything_that_changes_the_log():
    wanted = {}
    for owner, readers in READERS.items():
        for name, value in vars(owner).items():
            is_own = inspect.isclass(owner) or (inspect.isfunction(value) and value.__module__ == owner.__name__)
            if is_own and not name.startswith("_") and name not in readers.split():
                function = getattr(value, "fget", getattr(value, "__func__", value))
                wanted[function.__code__] = f"{owner.__name__}.{name}"
    sys.setprofile(lambda frame, event, argument: wanted.pop(frame.f_code, None))
    try:
        remembered._prepared.__wrapped__(MANY_LOST)
        for name in KINDS:
            apply(new_directory(), name)
    finally:
        sys.setprofile(None)
    assert not wanted.values(), "add an operation to tests/storage/remembered.py, or the name to READERS"


DERIVED = {
    manifest.Manifest: {"begin": "snapshot", "segments": "entries", "group": "identity"},
    RecoveredLog: dict.fromkeys(("last", "term_runs", "tail", "configurations"), "entries"),
    LogWrite: {"commit": "committed", "number": "entries"},
    hard_state.HardStateSlot: dict.fromkeys(("sequence", "state"), "hard_state"),
    Current: {"generation": "installed"},
}
"""By stored type: the fields that the model checks through one of another name."""


def test_the_model_has_every_stored_field():
    known = {field.name for field in fields(Remembered)}
    assert known == {name for part in remembered.ATOMIC_PARTS for name in part}
    for kind, derived in DERIVED.items():
        assert {derived.get(name, name) for name in kind.__struct_fields__} <= known, kind


def test_no_field_begins_with_its_default():
    model = new_directory().model
    defaults = {field.name for field in fields(model) if getattr(model, field.name) == field.default}
    for value in model.hard_state, model.snapshot, model.snapshot.configuration, model.identity:
        defaults |= {one.name for one in msgspec.structs.fields(value) if getattr(value, one.name) == one.default}
    assert defaults == {"format", "discardable_index"}  # the first has one value, and `drop` sets the second
