"""Copies one moment of a backup to temporary files, from which `raftkv.admin.transfer.export` writes the keys.

It only reads the backup, and has checked all of it before the first key is written.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Final

from raftkv.admin.reporter import Reporter
from raftkv.admin.sharding.backups import group_backups
from raftkv.admin.sharding.copies import missing_group
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.backup.archive import Backup, find_manifest
from raftkv.backup.location import Location, reported
from raftkv.backup.manifest import MANIFEST_FILE, Source
from raftkv.backup.pages import pages_of
from raftkv.backup.restore import LoadingStore, Restorable
from raftkv.continuous.catalog import Catalog, short_id
from raftkv.continuous.replay import Replay, absolute
from raftkv.errors import BackupError
from raftkv.history.protocol import Moment, Place, Time
from raftkv.kv.store import Store
from raftkv.slots import HOME
from raftkv.storage.state.rocksdb import StoreSettings

_SMALL_STORE: Final = StoreSettings(memtable_bytes=4 << 20, memtables=3, block_cache_bytes=4 << 20)


def is_destination(location: Location) -> bool:
    """Return whether `location` holds scheduled or continuous backups, and is not a backup itself."""
    try:
        with reported(location, "list"):
            names = location.names()
    except BackupError:
        if find_manifest(location) is None:  # a single backup can be read without the right to list
            raise
        return False
    return MANIFEST_FILE not in names and any(map(short_id, names))


@contextmanager
def temporary_store() -> Iterator[Store]:
    """Provide an empty store in the temporary directory."""
    with (
        tempfile.TemporaryDirectory(prefix="raftkv-") as work,
        closing(LoadingStore(Path(work, "state"), _SMALL_STORE)) as store,
    ):
        yield store


def for_all_groups(at: Moment | None) -> Time | None:
    """Return `at` as a time that is the same for all groups. Raises `BackupError` for a position."""
    if isinstance(at, Place):
        raise BackupError("a position belongs to one group; give a time in --at, or choose the group with --log")
    return None if at is None else absolute(at)


class BackupCopy:
    """The `snapshots` of a backup, one for each group, and their `sources`. The files last as long as `spools`."""

    def __init__(self, spools: ExitStack, reporter: Reporter) -> None:
        self.snapshots: list[Snapshot] = []
        self.sources: list[Source] = []
        self._spools = spools
        self._reporter = reporter

    def read(self, location: Location, passphrase: bytes | None, at: Moment | None, log: str | None) -> None:
        """Copy the moment `at` of any kind of backup, or its last. Raises `BackupError`."""
        if is_destination(location):
            self._read_logs(Catalog(location, passphrase), at, log)
            is_whole = log is None
        else:
            groups = group_backups(location)
            backups = [Backup(place, passphrase) for place in groups or [location]]
            if at is not None or log is not None:
                raise BackupError(
                    f"{location} holds a single moment; omit --at and --log, or give the nodes' backup_to"
                )
            for backup in backups:
                self._add(backup)
            is_whole = bool(groups)
        if is_whole and (missing := self._missing_group()):
            raise BackupError(
                f"{location} lacks group {missing}; to export a single group, give its directory or --log"
            )

    def _read_logs(self, catalog: Catalog, at: Moment | None, name: str | None) -> None:
        logs, warn = catalog.choose(name), self._reporter.warn
        if at is None or len(logs) == 1:
            for log in logs:
                self._add(Replay(catalog, log, at, warn))
            return
        # Only the copies show which groups existed at that time.
        groups = {log.source.shards.group: log for log in logs if log.source and log.source.shards}
        time = for_all_groups(at)
        group: str | None = HOME if HOME in groups else min(groups)
        while group in groups:
            self._add(Replay(catalog, groups.pop(group), time, warn))
            group = self._missing_group()

    def _missing_group(self) -> str | None:
        maps = [source.shards for source in self.sources if source.shards]
        return missing_group(maps) if maps else None

    def _add(self, backup: Restorable) -> None:
        snapshot = Snapshot(self._spools.enter_context(tempfile.TemporaryFile()))  # noqa: SIM115
        with temporary_store() as store:
            with self._reporter.progress("reading") as progress:
                backup.load(store, progress)
            with self._reporter.progress("preparing") as progress:
                snapshot.fill(backup.source, pages_of(store), progress)
        self.snapshots.append(snapshot)
        self.sources.append(backup.source)
