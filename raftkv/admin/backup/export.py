"""Copies one moment of a backup to temporary files, from which `raftkv.admin.transfer.export` writes the keys.

It only reads the backup, and has checked all of it before the first key is written.
"""

import tempfile
from contextlib import ExitStack
from functools import partial

from raftkv.admin.reporter import Reporter
from raftkv.admin.shards.backups import group_backups
from raftkv.admin.shards.copies import missing_group
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.backup.continuous.catalog import Catalog, short_id
from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.full.archive import Backup, list_source
from raftkv.backup.full.manifest import MANIFEST_FILE, Source
from raftkv.backup.full.pages import pages_of
from raftkv.backup.full.unpack import SMALL_STORE, Restorable, temporary_store
from raftkv.backup.history.protocol import Moment
from raftkv.backup.restore.source import Selection, fixed_moment, select
from raftkv.backup.stores.location import Location
from raftkv.errors import BackupError


def is_destination(names: list[str]) -> bool:
    """Return whether a location with the entries `names` holds scheduled or continuous backups, and is not a backup."""
    return MANIFEST_FILE not in names and any(map(short_id, names))


class BackupCopy:
    """The `snapshots` of a backup, one for each group, and their `sources`. The files last as long as `spools`."""

    def __init__(self, spools: ExitStack, reporter: Reporter) -> None:
        self.snapshots: list[Snapshot] = []
        self.sources: list[Source] = []
        self._spools = spools
        self._reporter = reporter

    def read(self, location: Location, passphrase: bytes | None, at: Moment | None, log: str | None) -> None:
        """Copy the moment `at` of any kind of backup, or its last. Raises `BackupError`."""
        if is_destination(names := list_source(location)):
            selection = choosing_again(partial(self._read_logs, location, passphrase, fixed_moment(at), log))
            maps = selection.maps(self.sources) if log is None else []
        else:
            groups = group_backups(location, names)
            backups = [Backup(place, passphrase) for place in groups or [location]]
            if at is not None or log is not None:
                raise BackupError(
                    f"{location} holds a single point in time; omit --at and --log, or give the nodes' backup_to"
                )
            for backup in backups:
                self._add(backup)
            maps = [source.shards for source in self.sources if source.shards] if groups else []
        if maps and (missing := missing_group(maps)):
            raise BackupError(
                f"{location} lacks group {missing}; to export a single group, give its directory or --log"
            )

    def _read_logs(self, location: Location, passphrase: bytes | None, at: Moment | None, log: str | None) -> Selection:
        self.snapshots, self.sources = [], []
        selection = select(Catalog(location, passphrase), at, log, self._reporter.warn)
        for chosen, replay in zip(selection.logs, selection.replays(), strict=True):
            self._add(replay, selection.kept_slots.get(chosen.name))
        return selection

    def _add(self, backup: Restorable, slots: range | None = None) -> None:
        snapshot = Snapshot(self._spools.enter_context(tempfile.TemporaryFile()), slots)  # noqa: SIM115
        with temporary_store(SMALL_STORE) as store:
            with self._reporter.progress("reading") as progress:
                backup.load(store, progress)
            with self._reporter.progress("preparing") as progress:
                snapshot.fill(backup.source, pages_of(store), progress)
        self.snapshots.append(snapshot)
        self.sources.append(backup.source)
