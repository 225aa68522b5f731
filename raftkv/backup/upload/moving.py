"""Checks and marks the two locations when a cluster moves its backup. It spares those that another cluster relies on."""

from contextlib import nullcontext, suppress

from raftkv.backup.continuous.catalog import Catalog, is_fork, read_whole
from raftkv.backup.continuous.log import Log
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.retention import check_plain_upload
from raftkv.backup.stores.location import Location, MissingBucket, reported
from raftkv.backup.stores.moved import record_move, why_moved
from raftkv.errors import BackupError
from raftkv.support.slots import HOME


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


def arrive(location: Location, cluster_name: str, old: str) -> None:
    """Refer restores to `old` before the cluster's first segment in `location`. Blocks, and raises `BackupError`.

    The first segments can hold an earlier state than the old location has.
    """
    with reported(location, "list"), suppress(MissingBucket):
        if any(name.startswith(f"{cluster_name}-log-") for name in location.names()):
            return
    record_move(location, cluster_name, old)


def leave(location: Location, passphrase: bytes | None, own: Source, to: str, *, must_exist: bool = False) -> str:
    """Make sure that no restore takes the backup of `own` in `location` for the newest. It blocks.

    The mark would also stop the uploads of a rival with the same name, so such a location gets none.

    Args:
        must_exist: a missing directory may be a missing mount, to which a restore would turn first.

    Returns:
        Why the location has no mark and needs none; otherwise an empty string.

    Raises:
        BackupError: it needs a mark, and has none.
    """
    with reported(location, "list"):
        try:
            location.names()
        except MissingBucket:
            return ""
        if not location.exists():
            if must_exist:
                raise BackupError(f"{location} does not exist")
            return ""
    ends = read_whole(location, passphrase).ends()
    sources = {end: end.source for end in ends if end.source and end.source.cluster_name == own.cluster_name}
    if all(one.cluster_id != own.cluster_id for one in sources.values()) and why_moved(location, own.cluster_name):
        return ""
    if rival := next((end for end in sources if _is_rival(end, own)), None):
        reason = f"{location} also holds {rival.name}, the backup of another cluster"
        if is_fork(ends) or not _is_kin(rival, own):  # a restore refuses to choose, or takes only that cluster
            return reason
        raise BackupError(reason)
    with nullcontext() if sources else suppress(BackupError):  # only an upload that is still running could arrive
        record_move(location, own.cluster_name, to)
    return ""


def _is_rival(log: Log, own: Source) -> bool:
    """Return whether `log` is of another cluster, or of an epoch that has written since `own` was begun."""
    if not _is_kin(log, own):
        return True
    group = own.shards.group if own.shards else HOME
    if log.header is None or log.group != group or log.header.source.cluster_id == own.cluster_id:
        return False
    ended_ms = log.ended_ms()
    return ended_ms is None or ended_ms > (own.begun_ms or 0)


def _is_kin(log: Log, own: Source) -> bool:
    """Return whether `log` is of some epoch or group of the cluster `own`."""
    if (source := log.source) is None:
        return False
    return source.origin.is_tied_to(own.origin) or "" != _family(source) == _family(own)


def _family(source: Source) -> str:
    return source.shards.family if source.shards else source.unique_id
