"""The scheduled backups of one cluster in a directory: their names, and deleting the old ones.

Invariants:

- Old backups are deleted only after a newer one has been read back and verified, and only if they are older than it.
  So a good backup always remains, even if two nodes believe that they lead, or a clock is wrong.
- A complete backup is deleted only if both its name and its manifest say that this cluster made it on
  its schedule. The manifest must also tie it to this very cluster, because a cluster that was created again has the
  same id. An incomplete one has no manifest; it must have such a name, and hold nothing but a data file.
- An earlier epoch's backups are deleted only `SUPERSEDED_GRACE_MS` after this one began, and only if it has made none
  since. If it has a log, they are left to `raftkv.backup.continuous.retention`.
- No plain backup is added while the newest one with this cluster's name is encrypted.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC
from typing import Final

from raftkv.backup.full.archive import (
    SCHEDULED_NAME,
    Backup,
    Progress,
    delete_backup,
    find_manifest,
    no_progress,
    write_backup,
)
from raftkv.backup.full.manifest import Manifest, Source
from raftkv.backup.full.pages import DATA_FILE
from raftkv.backup.stores import moved
from raftkv.backup.stores.location import Location, MissingBucket, is_archived, reported
from raftkv.codec.origin import UNKNOWN_ORIGIN, Origin
from raftkv.errors import BackupError
from raftkv.support.dates import datetime

SUPERSEDED_GRACE_MS: Final = 7 * 86_400_000
"""How long the backups from before a recovery or a restore are kept at least. They hold the writes that it discarded."""


def name_of(source: Source) -> str:
    """Return the directory name of a scheduled backup. The names of one cluster sort by time."""
    return f"{source.cluster_name}-{time_in_name(source.created_ms)}Z-{source.cluster_id[:8]}"


def time_in_name(unix_ms: int) -> str:
    """Return a time as the name of a scheduled backup shows it."""
    return f"{datetime.fromtimestamp(unix_ms // 1000, UTC):%Y%m%dT%H%M%S}.{unix_ms % 1000:03}"


def first_of_periods(newest_first: Iterable[Source], period_ms: int, count: int) -> list[Source]:
    """Return the first backup in each of the latest `count` periods that have one. None if `period_ms` is 0."""
    firsts = {source.created_ms // period_ms: source for source in newest_first} if period_ms else {}
    return list(firsts.values())[:count]


def check_plain_upload(location: Location, cluster_name: str) -> bool:
    """Raise `BackupError` if the newest readable backup of `cluster_name` is encrypted. Return whether there is one.

    It also raises if there is none, but the store has failed to return a manifest. A private one of another node's
    account does not count, because it would stop this node's backups for good.
    """
    names: list[str] = []
    with reported(location, "list"), suppress(MissingBucket):
        names = [*filter(SCHEDULED_NAME.fullmatch, location.directories())]
    failure = None
    for name in sorted((name for name in names if name.rsplit("-", 2)[0] == cluster_name), reverse=True):
        try:
            manifest = find_manifest(location.child(name))
        except BackupError as error:
            if is_unanswered(error) and not isinstance(error.__cause__, PermissionError):
                failure = error
            continue
        if manifest is not None:
            if manifest.salt is not None:
                raise no_passphrase(location)
            return True
    if failure is not None:
        raise failure
    return False


def no_passphrase(location: Location) -> BackupError:
    """Return the refusal to upload plain data to `location`."""
    return BackupError(
        f"the backups in {location} are encrypted, so nothing is uploaded there without a passphrase; give the node its "
        "backup key, or a new backup_to for unencrypted backups"
    )


def is_unanswered(found: object) -> bool:
    """Return whether `found` is a failure of the store to return a manifest, which may itself be intact."""
    return isinstance(found, BackupError) and not (is_archived(found) or isinstance(found.__cause__, BackupError))


class BackupSet:
    """The scheduled backups of the cluster with this name, id and origin in `location`. All methods block.

    They raise `BackupError` if the location cannot be read or written.
    """

    def __init__(self, location: Location, cluster_name: str, cluster_id: str, origin: Origin = UNKNOWN_ORIGIN) -> None:
        self._origin = origin
        self._location = location
        self._cluster_name = cluster_name
        self._cluster_id = cluster_id
        self._unreadable: dict[str, str] = {}
        self._pattern = re.compile(rf"{re.escape(cluster_name)}-[0-9]{{8}}T[0-9]{{6}}\.[0-9]{{3}}Z-{cluster_id[:8]}")

    def newest_ms(self, not_after_ms: int) -> int:
        """Return when the newest complete backup was taken, or 0. A later one than `not_after_ms` does not count."""
        times = (manifest.source.created_ms for manifest in map(self._own_manifest, self._names()) if manifest)
        return next((created_ms for created_ms in times if created_ms <= not_after_ms), 0)

    def check_not_moved(self) -> None:
        """Raise `BackupError` if the cluster has moved its backup elsewhere."""
        moved.check_not_moved(self._location, self._cluster_name)

    def newest_has_slots(self, slots: range) -> bool:
        """Return whether the group owned exactly `slots` at its newest backup, and so has not split since."""
        manifest = next(filter(None, map(self._own_manifest, self._names())), None)
        shards = None if manifest is None else manifest.source.shards
        return shards is not None and shards.slots.get(shards.group) == (slots[0], slots[-1])

    def add(
        self, source: Source, pages: Iterable[bytes], passphrase: bytes | None, progress: Progress = no_progress
    ) -> Manifest:
        """Write a backup and read it back. It is deleted if it does not verify."""
        if passphrase is None:
            check_plain_upload(self._location, source.cluster_name)
        location = self._location.child(name_of(source))
        manifest = write_backup(location, source, pages, passphrase, scheduled=True, progress=progress)
        try:
            Backup(location, passphrase).verify(progress)
        except BackupError:
            with suppress(BackupError):
                delete_backup(location)
            raise
        return manifest

    def prune(self, verified: Source, keep: int, period_ms: int = 0, begun_ms: int = 0) -> list[str]:
        """Delete old backups, and return their names.

        It keeps the backup of `verified`, the `keep` - 1 before it, and the first in `keep` - 1 periods of `period_ms`.
        `begun_ms` is that of the cluster's `Configuration`.
        """
        names = self._names()
        older = {name: self._own_manifest(name) for name in names if name < name_of(verified)}
        if name_of(verified) in names and 0 < begun_ms <= verified.created_ms - SUPERSEDED_GRACE_MS:
            older |= self._superseded(verified, begun_ms)
        sources = [verified] if name_of(verified) in names else []  # it may have been deleted meanwhile
        sources += [manifest.source for manifest in older.values() if manifest]
        kept = sources[:keep] + first_of_periods(sources, period_ms, keep - 1)
        deleted = []
        for name, manifest in older.items():
            if self._is_incomplete(name) if manifest is None else manifest.source not in kept:
                delete_backup(self._location.child(name))
                deleted.append(name)
        return deleted

    def _superseded(self, own: Source, begun_ms: int) -> dict[str, Manifest]:
        """Return the backups of the earlier epochs without a log that have made none since `begun_ms`, newest first."""
        with reported(self._location, "list"):
            names = sorted(self._location.directories(), reverse=True)
        backups = {name: found for name in names if (found := SCHEDULED_NAME.fullmatch(name))}
        later = {found["cluster_id"] for found in backups.values() if found["time"] > time_in_name(begun_ms)}
        superseded = {}
        for name, found in backups.items():
            if found["cluster_id"] in later or any(f"-log-{found['cluster_id']}-" in other for other in names):
                continue
            with suppress(BackupError):  # it stays
                manifest = find_manifest(self._location.child(name))
                if manifest and manifest.scheduled and manifest.source.is_other_epoch_of(own):
                    superseded[name] = manifest
        return superseded

    def _is_incomplete(self, name: str) -> bool:
        location = self._location.child(name)
        with reported(location, "read"):
            return name not in self._unreadable and location.names() in ([], [DATA_FILE])

    def unrelated(self) -> list[str]:
        """Return the names of the backups that `prune` keeps only because nothing ties them to this very cluster."""
        return [name for name in self._names() if (found := self._scheduled(name)) and not self._is_tied(found)]

    def unreadable(self) -> list[str]:
        """Return an error, newest first, for each backup that the other methods have skipped as unreadable."""
        return [error for _, error in sorted(self._unreadable.items(), reverse=True)]

    def _names(self) -> list[str]:
        """Return the names that look like ours, newest first."""
        with reported(self._location, "list"), suppress(MissingBucket):  # some stores create it at the first upload
            return sorted(filter(self._pattern.fullmatch, self._location.directories()), reverse=True)
        return []

    def _own_manifest(self, name: str) -> Manifest | None:
        manifest = self._scheduled(name)
        return manifest if manifest and self._is_tied(manifest) else None

    def _is_tied(self, manifest: Manifest) -> bool:
        origin = manifest.source.origin
        return origin == self._origin or origin.is_tied_to(self._origin)

    def _scheduled(self, name: str) -> Manifest | None:
        """Return the manifest of `name` if a cluster with this id made it on its schedule."""
        try:
            manifest = find_manifest(self._location.child(name))
        except BackupError as error:
            self._unreadable[name] = str(error)
            return None
        if manifest is None:
            return None
        source = manifest.source
        ours = manifest.scheduled and source.cluster_id == self._cluster_id and name_of(source) == name
        return manifest if ours else None
