"""Exchanging a directory's data, with a crash at every disk operation."""

import random
from contextlib import suppress
from itertools import count

import pytest

from raftkv.server.recovery import replacement
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.disk import read_file, replace_file

FILES = ("identity.1", "identity.2", "hard_state", "wal/manifest", "state/CURRENT")


def fill(disk, prefix, content):
    for name in ("wal", "state"):
        disk.mkdir(prefix + name)
    for name in FILES:
        replace_file(disk, prefix + name, content)
    replace_file(disk, f"{prefix}recovery", content)


def contents(disk, prefix=""):
    return {read_file(disk, prefix + name, 100) if disk.exists(prefix + name) else None for name in FILES}


def interrupt(disk, operation, survival, work):
    """Return whether `work` has crashed."""
    disk.crash_at(disk.operations + operation)
    has_crashed = True
    with suppress(Crashed):
        work()
        has_crashed = False
    disk.disarm()
    disk.crash(survival)
    return has_crashed


@pytest.mark.parametrize("survival", [Survival.CLEAN, Survival.LOST, Survival.TORN])
def test_a_node_starts_with_all_of_the_old_data_or_all_of_the_new(survival):
    outcomes = set()
    for operation in count(1):
        disk = SimDisk(random.Random(operation))
        fill(disk, "", b"old")
        replacement.begin_replacement(disk)
        disk.sync_directory("")
        fill(disk, f"{replacement.STAGING}/", b"new")
        has_crashed = interrupt(disk, operation, survival, lambda: replacement.commit_replacement(disk, has_data=True))  # noqa: B023
        interrupt(disk, 1 + operation * 7 % 20, survival, lambda: replacement.finish_replacement(disk))  # noqa: B023
        replacement.finish_replacement(disk)
        found = read_file(disk, "recovery", 100)
        assert contents(disk) == {found}
        assert contents(disk, "set-aside-1/") == {b"old" if found == b"new" else None}
        assert not [name for name in disk.list("") if name.startswith(".")]
        outcomes.add(found)
        if not has_crashed:
            break
    assert (outcomes, found) == ({b"old", b"new"}, b"new")
