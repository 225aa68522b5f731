"""The checks of the two locations when a cluster moves its backup. Neither may be one that another cluster relies on."""

from __future__ import annotations

from raftkv.backup.location import Location, MissingBucket, reported
from raftkv.backup.manifest import Source
from raftkv.backup.moved import record_move
from raftkv.backup.retention import check_plain_upload
from raftkv.continuous.catalog import Catalog, read_whole
from raftkv.continuous.log import Log
from raftkv.errors import BackupError
from raftkv.slots import HOME


def check_vacant(location: Location, passphrase: bytes | None, own: Source) -> None:
    """Raise `BackupError` unless the cluster `own` can begin to back up to `location`. Blocks."""
    with reported(location, "list"):
        try:
            location.names()
        except MissingBucket:  # some stores create it at the first upload
            return
    if passphrase is None:
        check_plain_upload(location, own.cluster_name)
    if stranger := next((end for end in Catalog(location, passphrase).ends() if not _is_kin(end, own)), None):
        raise BackupError(f"{location} holds {stranger.name}, the backup of another cluster; choose an unused location")


def leave(location: Location, passphrase: bytes | None, own: Source, to: str) -> None:
    """Mark the backup of `own` in `location` as moved. Blocks, and raises `BackupError`.

    It refuses if a rival of the same name writes there, because the mark would stop that cluster's uploads.
    """
    ends = read_whole(location, passphrase).ends()
    namesakes = [end for end in ends if end.source and end.source.cluster_name == own.cluster_name]
    group = own.shards.group if own.shards else HOME
    for end in namesakes:
        is_other_epoch = (
            end.header is not None and end.group == group and end.header.source.cluster_id != own.cluster_id
        )
        if is_other_epoch or not _is_kin(end, own):
            raise BackupError(f"{location} also holds {end.name}, the backup of another cluster")
    if namesakes:
        record_move(location, own.cluster_name, to)


def _is_kin(log: Log, own: Source) -> bool:
    """Return whether `log` is of some epoch or group of the cluster `own`."""
    if (source := log.source) is None:
        return False
    return source.origin.is_tied_to(own.origin) or "" != _family(source) == _family(own)


def _family(source: Source) -> str:
    return source.shards.family if source.shards else source.founding
