"""Repairs a corrupt log with entries from a `LogModel`, as if a peer had sent them."""

from raftkv.raft.types import Entry, EntryId
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.wal.corrupt_log import CorruptEntry, CorruptLog
from raftkv.storage.wal.wal import WalSettings
from tests.storage.wal.log_model import SMALL, LogModel


def answers(log: CorruptLog, model: LogModel) -> dict[CorruptEntry, Entry]:
    """Return the entries that a peer with the log `model` would supply, matched by term or by anchor."""
    found: dict[CorruptEntry, Entry] = {}
    for corrupt in log.needed:
        known = corrupt.anchor if corrupt.term is None else EntryId(corrupt.index, corrupt.term)
        if corrupt.index > model.begin.index and model.term_at(known.index) == known.term:
            found[corrupt] = model.entries[corrupt.index - model.begin.index - 1]
    return found


def repair_from_model(disk: SimDisk, model: LogModel, settings: WalSettings = SMALL) -> None:
    """Repair the corrupt log on `disk` completely."""
    log = CorruptLog.open(disk, settings)
    found = answers(log, model)
    assert all(log.accepts(corrupt, entry) for corrupt, entry in found.items())
    assert log.repair(found) == []
    assert log.needed == ()
    log.close()
