"""Corruption in the files of a checkpointed state, on real RocksDB files."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import structlog

from raftkv.codec.peer_messages import FileInfo
from raftkv.errors import StateDamaged
from raftkv.kv.state_machine import KvMachine
from raftkv.node.repair.startup import open_state, snapshot_meta_of
from raftkv.storage.damaged import ASIDE_PATH, list_set_aside, mark_damaged
from raftkv.storage.disk import OsDisk
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.rocksdb import RocksEngine
from tests.storage.state.directories import fill, rocks

CORRUPT_PLACES = 16


def corrupted(path: Path, *, before: Callable[[StateDirectory], object]) -> Iterator[tuple[float, StateDirectory]]:
    """State directories in which `before` was done and then a byte of the one table is corrupt: each somewhere else in
    it."""
    for number in range(CORRUPT_PLACES):
        root = path / str(number)
        state, _ = rocks(root)
        for index in range(1, 40):
            fill(state.store, index)
        state.store.flush()
        before(state)
        (table,) = (root / "state" / state.generation).glob("*.sst")
        content = bytearray(table.read_bytes())
        content[len(content) * number // CORRUPT_PLACES] ^= 0x10
        with table.open("r+b") as file:  # in place: a checkpoint shares the file
            file.write(content)
        yield number / CORRUPT_PLACES, state
        state.close()


def check_corruption_is_never_offered(state: StateDirectory) -> None:
    """A checkpoint of a state with a corrupt table fails, as the damage of the state that it is."""
    for _ in range(2):
        with pytest.raises(StateDamaged):
            state.checkpoint()


@pytest.mark.long
def test_a_table_that_is_corrupted_after_a_checkpoint_is_found_by_the_next(tmp_path: Path) -> None:
    """Wherever it is corrupt: its files would differ from what is offered, for every peer and for ever, so the state is given
    up instead."""
    for _, state in corrupted(tmp_path, before=lambda state: state.checkpoint().discard()):
        check_corruption_is_never_offered(state)


@pytest.mark.long
def test_rows_that_are_corrupt_are_found_by_the_first_checkpoint(tmp_path: Path) -> None:
    """Otherwise the checkpoint's checksums would be computed from the corrupt file, and hide the corruption."""
    for place, state in corrupted(tmp_path, before=lambda state: None):
        if place < 0.6:  # the rows; what comes after them only helps to find them
            check_corruption_is_never_offered(state)


def test_a_state_that_a_checkpoint_finds_damaged_is_rebuilt(tmp_path: Path) -> None:
    """The damage is noted as any other is, and the next start sets the state aside: a peer or the log rebuilds it."""
    _, state = next(corrupted(tmp_path, before=lambda state: None))
    with pytest.raises(StateDamaged) as found:
        state.checkpoint()
    state.close()
    disk = OsDisk(tmp_path / "0")
    mark_damaged(disk, str(found.value))

    def directory() -> StateDirectory:
        return StateDirectory(disk, RocksEngine(tmp_path / "0"), snapshot_meta_of)

    again, machine = open_state(disk, directory, KvMachine, structlog.get_logger("raftkv"))
    assert machine.applied_index == 0
    assert list_set_aside(disk) == [ASIDE_PATH]
    fill(again.store, 1)
    again.checkpoint().discard()
    again.close()


@pytest.mark.long
def test_mutant_checksums_that_are_remembered_hide_corruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Reusing a table's checksum from an earlier checkpoint offers a snapshot that no peer can verify."""
    monkeypatch.setattr("raftkv.storage.state.rocksdb._verify", lambda iterator, path: None)

    class Remembering(StateDirectory):
        def _describe(self, directory: str, name: str) -> FileInfo:
            known = {key[1]: FileInfo(name, key[2], crc) for key, crc in self._checksums.items()}
            return known.get(name) or super()._describe(directory, name)

    caught = 0
    for _, state in corrupted(tmp_path, before=lambda state: state.checkpoint().discard()):
        check_corruption_is_never_offered(state)
        state.__class__ = Remembering
        try:
            check_corruption_is_never_offered(state)
        except pytest.fail.Exception:
            caught += 1
    assert caught


def test_mutant_a_checkpoint_with_unverified_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Checking only a checkpoint's position lets corrupt rows through."""
    monkeypatch.setattr("raftkv.storage.state.rocksdb._verify", lambda iterator, path: None)
    with pytest.raises(pytest.fail.Exception):
        test_rows_that_are_corrupt_are_found_by_the_first_checkpoint(tmp_path)
