"""The disk space and open files that receiving a snapshot uses, and their release."""

import pytest

from raftkv.codec.peer_messages import FileInfo
from raftkv.errors import DiskFull, StorageError, Unavailable
from raftkv.raft.types import SnapshotMeta
from raftkv.sim.env.disk import Survival
from tests.storage.state.directories import fill, leader, meta_of, model, prepared, transfer
from tests.storage.tracking_disk import Watched


def test_a_snapshot_that_does_not_fit_holds_no_more_files_each_time() -> None:
    """It is offered again and again until there is space: a node whose disk was full for minutes had no file left to
    open."""
    disk = Watched(capacity_bytes=100 << 20)
    state = model(disk)
    for _ in range(3):
        with pytest.raises(DiskFull, match="does not fit"):
            state.stage("x", SnapshotMeta(5, 1), [FileInfo("a", 50 << 20, 0)])
        assert disk.held == ["state/part-x/PROGRESS"]


@pytest.mark.parametrize("restarted", [False, True])
def test_a_snapshot_that_the_state_has_overtaken_is_discarded(restarted: bool) -> None:
    """The transfer broke off, and the next leader had the log that was missing: nobody will ever ask for what has
    arrived."""
    checkpoint = leader(10)
    disk = Watched()
    state = model(disk)
    staging = state.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
    transfer(checkpoint, staging, most=2)
    if restarted:
        disk.restart()
        state = model(disk)
    for index in (9, 10):
        assert disk.exists(staging.path)
        fill(state.store, index)
        state.flush()
    assert disk.list("state") == ["CURRENT", "gen-00000001"]
    assert disk.held == []
    if not restarted:
        with pytest.raises(Unavailable):
            transfer(checkpoint, staging)


def test_a_finished_snapshot_stays_until_it_is_installed() -> None:
    """A state that is ahead may be wrong, and a snapshot from before may have to take its place."""
    checkpoint = leader(10)
    state = model(Watched())
    staging = state.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
    transfer(checkpoint, staging)
    staging.finish()
    fill(state.store, 20)
    state.flush()
    assert meta_of(state.install(staging)).index == 10


def test_an_installation_that_finds_no_space_can_be_made_again() -> None:
    """Whichever step it is that needs some, the old state stays live meanwhile, and nothing has to be fetched again."""
    checkpoint = leader(10)
    tried = 0
    for operation in range(1, 100):
        disk = prepared(0)
        state = model(disk)
        staging = state.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
        transfer(checkpoint, staging)
        staging.finish()
        disk.fail_at(disk.operations + operation, DiskFull("ENOSPC"))
        try:
            state.install(staging)
            break
        except DiskFull:
            tried += 1
            assert meta_of(state.store).index == 2
            assert meta_of(state.install(staging)).index == 10
            disk.crash(Survival.LOST)
            assert meta_of(model(disk).store).index == 10
        except StorageError:  # a rename that may have happened
            continue
    assert tried > 3
