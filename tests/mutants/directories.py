"""Faults planted in what a node does with its data directory, found by nodes that run in this process."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftkv.errors import DiskFull
from raftkv.kv.store import Store
from raftkv.node.health import HealthReports
from raftkv.recovery import startup
from raftkv.server import server
from raftkv.storage import disk
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from raftkv.storage.wal import replay
from tests.mutants.mutant import Checks, Shelf
from tests.objects import test_node, test_only_copy
from tests.objects.conftest import node_at
from tests.replica import test_disk_space
from tests.server import test_status
from tests.storage import test_small_files
from tests.storage.state import test_staging_space
from tests.storage.wal import test_wal

SHELF = Shelf()
plant = SHELF.plant


@dataclass(frozen=True)
class Somewhere:
    """A check in a directory of its own."""

    label: str
    check: Callable[[Path], None]

    def __call__(self) -> None:
        with TemporaryDirectory(prefix="raftkv-mutant-") as directory:
            self.check(Path(directory))


_ALONE = Somewhere(
    "a damaged state alone", lambda place: test_only_copy.test_the_only_copy_of_a_state_stays_where_it_is(place, False)
)


@plant("only-copy", by=Checks((_ALONE,), "it was set aside"))
def a_lone_node_begins_another_state(patch: pytest.MonkeyPatch) -> None:
    """A node that finds its state damaged sets it aside, as if there were others who have it."""
    patch.setattr(server, "is_only_copy", lambda log, name: False)


@plant("only-copy", by=Checks((test_disk_space.test_whether_a_copy_is_the_only_one,)))
def who_follows_is_taken_for_a_copy(patch: pytest.MonkeyPatch) -> None:
    """A node that votes alone relies on members that may have nothing yet, and cannot lead."""
    patch.setattr(
        startup, "is_only_voter", lambda configuration, name: [member.id for member in configuration.members] == [name]
    )


_WITHOUT_SPACE = test_wal.test_a_disk_without_space_at_any_moment_of_a_start_is_survived


@plant("full-disk", by=Checks((partial(_WITHOUT_SPACE, 1),)))
def a_start_fails_where_it_gives_space_back(patch: pytest.MonkeyPatch) -> None:
    """A log that is changed already, and whole, is given up because what it holds no more cannot be cut off."""
    patch.setattr(replay, "suppress", lambda *errors: nullcontext())


@plant("full-disk", by=Checks((test_staging_space.test_an_installation_that_finds_no_space_can_be_made_again,)))
def what_has_arrived_is_given_up_for_want_of_space(patch: pytest.MonkeyPatch) -> None:
    """A snapshot that is all there and finds no space at the last moment is removed, and the core waits for it."""
    install = StateDirectory.install

    def once(state: StateDirectory, staging: Staging) -> Store:
        try:
            return install(state, staging)
        except DiskFull:
            staging.discard()
            raise

    patch.setattr(StateDirectory, "install", once)


def _keeps(place: Path) -> None:
    test_node.test_a_node_keeps_its_directory_until_its_last_work_there_has_ended(
        lambda: node_at(place / "data"), place
    )


@plant("directory-lock", by=Checks((Somewhere("work after the log", _keeps),)))
def a_directory_is_free_when_the_log_is_closed(patch: pytest.MonkeyPatch) -> None:
    """A node that ends lets others have its directory while it still makes a checkpoint there."""
    leave = server.Node._leave_directory

    def early(one: server.Node) -> None:
        one._directory_lock.release()
        leave(one)

    patch.setattr(server.Node, "_leave_directory", early)


@plant(
    "directory-lock",
    by=Checks((Somewhere("a lock without its file", test_small_files.test_a_lock_outlives_its_file),), "DID NOT RAISE"),
)
def a_lock_is_lost_with_its_file(patch: pytest.MonkeyPatch) -> None:
    """Whoever removes the lock file of a node that runs lets another one in."""
    patch.setattr(disk, "_lock_directory", lambda path: ())


def _falls_silent(place: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        test_status.test_a_node_that_has_fallen_silent_is_not_told_to_be_well(asyncio.run, place, patch)


@plant("silent-node-status", by=Checks((Somewhere("a silent node", _falls_silent),)))
def what_a_node_said_last_is_told_for_ever(patch: pytest.MonkeyPatch) -> None:
    """A node that is connected is what it said of itself last, however long ago that was."""
    patch.setattr(HealthReports, "current", lambda reports, node: reports.latest(node))
