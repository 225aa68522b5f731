"""Deletes whole logs from a location: those that a later cluster has superseded, or one rival of a fork.

Invariants:

- A log is deleted only after the state that remains of its group has been replayed.
- A log that has grown since it was chosen is not deleted, because its cluster still runs.
- Ancestors go before their heirs, and a log's old files before its new ones. So after an interruption, a restore takes
  the state from before or that from afterwards, or it refuses.
"""

from collections.abc import Callable
from functools import partial

from raftkv.admin.effects import note_change
from raftkv.backup.continuous.catalog import read_whole
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.continuous.retention import delete_whole_log
from raftkv.backup.full.archive import Progress, no_progress
from raftkv.backup.restore.groups import is_undone
from raftkv.backup.restore.replay import Replay
from raftkv.backup.stores.location import Location, no_warning
from raftkv.errors import BackupError


class Pruning:
    """The deletion of the log `name`, or else of all superseded logs. All methods block, and raise `BackupError`.

    Attributes:
        doomed: the logs that `commit` deletes.
        kept: the newest logs of their groups afterwards.
    """

    def __init__(self, location: Location, passphrase: bytes | None, name: str | None = None) -> None:
        self.catalog = catalog = read_whole(location, passphrase)
        ends = catalog.choose() if name is None else catalog.ends()
        superseded = [log for log in catalog.logs.values() if log not in ends and not log.is_empty()]
        self.doomed = sorted(superseded if name is None else catalog.choose(name), key=_age)
        self._reach = {log.name: log.reach() for log in self.doomed}
        for log in self.doomed:
            del catalog.logs[log.name]
        self.kept = [end for end in catalog.ends() if any(_replaces(end, log) for log in self.doomed)]
        for log in self.doomed:
            if not any(_replaces(end, log) for end in self.kept):
                raise BackupError(f"{log.name} is the only backup of its cluster or group; nothing was deleted")

    def commit(self, warn: Callable[[str], None] = no_warning, progress: Progress = no_progress) -> None:
        """Verify what remains, and delete the logs."""
        for log in self.kept:
            try:
                choosing_again(partial(_verify, log, warn, progress))
            except BackupError as error:
                raise BackupError(f"nothing was deleted, because {log.name} cannot be restored: {error}") from error
        for log in self.doomed:
            current = read_whole(log.root, log.passphrase)
            if current.log(log.name).has_grown_since(self._reach[log.name]):
                raise BackupError(f"a cluster still writes to {log.name}; stop it, and repeat this command")
            note_change()
            delete_whole_log(current, current.log(log.name))


def _verify(log: Log, warn: Callable[[str], None], progress: Progress) -> None:
    """Its cluster may be running, and the operator may have taken long to confirm."""
    catalog = read_whole(log.root, log.passphrase)
    Replay(catalog, catalog.log(log.name), None, warn).verify(progress)


def _age(log: Log) -> tuple[int, int]:
    return log.source.epoch if log.source else 0, len(log.ancestors)


def _replaces(end: Log, log: Log) -> bool:
    return end.group == log.group or is_undone(log, [end])
