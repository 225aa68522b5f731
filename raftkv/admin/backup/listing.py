"""What a location holds: its logs, its other backups, and the state that a restore would take.

It lists each directory once, and needs no passphrase. It reads data only if `select` must, to choose among groups.
The structs are the JSON of `raftkv backup list`.
"""

from collections.abc import Callable, Iterator
from typing import Final, Literal

from msgspec import Struct, field
from msgspec.structs import replace

from raftkv.admin.backup.periods import Period, gaps_between, restorable_periods
from raftkv.backup.continuous.catalog import Catalog, is_fork
from raftkv.backup.continuous.header import LOG_NAME
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import OtherKey
from raftkv.backup.continuous.rereading import Pruned, choosing_again
from raftkv.backup.full.archive import Progress, find_manifest, no_progress
from raftkv.backup.full.manifest import MANIFEST_FILE, Manifest
from raftkv.backup.full.pages import DATA_FILE
from raftkv.backup.full.retention import name_of
from raftkv.backup.restore.replay import Replay
from raftkv.backup.restore.source import select
from raftkv.backup.stores.location import Location, reported
from raftkv.errors import BackupError

_INCOMPLETE: Final = "is incomplete: it was interrupted, or still runs"

State = Literal["newest", "forked", "continued", "abandoned", "empty"]


class FullBackup(Struct, frozen=True):
    """One full backup. `name` is its path below the listed location."""

    name: str
    cluster: str
    group: str | None
    index: int
    time_ms: int
    rows: int
    bytes: int
    encrypted: bool


class ListedLog(Struct, frozen=True):
    """One log. It was restored from the log `parent`, or made from it by a rollback."""

    name: str
    cluster: str
    group: str | None
    state: State
    parent: str | None
    rolled_back_to_ms: int | None
    periods: list[Period]
    gaps: list[Period]
    segments: int = field(name="pieces")
    segment_bytes: int = field(name="piece_bytes")
    backups: list[FullBackup]


class Newest(Struct, frozen=True):
    """The state that a restore takes from `log`."""

    log: str
    index: int
    time_ms: int


class Listing(Struct):
    """The content of `location`.

    Attributes:
        logs: oldest first.
        other_backups: those that belong to no log, such as manual ones.
        restore: what a restore takes from the logs, for each group. If that is empty, `restore_error` says why.
    """

    location: str
    logs: list[ListedLog] = []
    other_backups: list[FullBackup] = []
    restore: list[Newest] = []
    restore_error: str | None = None
    warnings: list[str] = []


def list_backups(location: Location, passphrase: bytes | None, progress: Progress = no_progress) -> Listing:
    """Describe `location`. Raises `BackupError` if it cannot be listed, or holds no backup."""
    if (manifest := find_manifest(location)) is not None:
        return Listing(str(location), other_backups=[_full_backup(".", manifest)])
    return choosing_again(lambda: _list_destination(Catalog(location, passphrase), passphrase, progress))


def _list_destination(catalog: Catalog, passphrase: bytes | None, progress: Progress) -> Listing:
    location = catalog.location
    catalog.check_none_missed()
    with catalog.reading():
        listing = Listing(str(location), _listed_logs(catalog, progress))
    listing.warnings += [error for name, error in catalog.unreadable.items() if name not in catalog.archived]
    listing.warnings += [f"{location.child(name)} {_INCOMPLETE}" for name in catalog.incomplete]
    known = {*catalog.logs, *catalog.manifests, *catalog.unreadable, *catalog.incomplete}
    for name in _subdirectories(location):
        if name not in known:
            listing.other_backups += _search(location.child(name), name, listing.warnings.append)
    if listing.logs:
        try:
            with catalog.reading():
                _add_restore(catalog, listing, has_key=passphrase is not None)
        except Pruned:
            raise
        except BackupError as error:
            listing.restore_error = str(error)
    elif not listing.other_backups:
        reasons = [*listing.warnings, *(catalog.unreadable[name] for name in catalog.archived)]
        raise BackupError("; ".join([f"there is no complete backup in {location}", *reasons[:3]]))
    listing.warnings = list(dict.fromkeys(listing.warnings))
    return listing


def _add_restore(catalog: Catalog, listing: Listing, *, has_key: bool) -> None:
    """Add what a restore takes, and mark the groups that it leaves out. Raises `BackupError` if it would fail."""
    warn, ends = listing.warnings.append, catalog.ends()
    is_locked = not has_key and any(catalog.manifests[name_of(base)].salt for log in ends for base in log.bases)
    selection = select(catalog, warn=warn, reads_data=not is_locked)
    left_out = {log.name for log in ends if log not in selection.logs}
    if is_locked and (left_out or selection.kept_slots):
        warn("without --key-file, only the full backups show which slots each group has")
    listing.logs = [replace(log, state="abandoned") if log.name in left_out else log for log in listing.logs]
    listing.restore = [_newest(catalog, log, listing) for log in selection.logs]


def _full_backup(name: str, manifest: Manifest) -> FullBackup:
    source = manifest.source
    return FullBackup(
        name=name,
        cluster=source.cluster_name,
        group=source.shards.group if source.shards else None,
        index=source.index,
        time_ms=source.created_ms,
        rows=manifest.rows,
        bytes=manifest.data_bytes,
        encrypted=manifest.salt is not None,
    )


def _listed_logs(catalog: Catalog, progress: Progress) -> list[ListedLog]:
    total = sum(len(log.periods()) for log in catalog.logs.values())
    done, sizes = 0, dict.fromkeys(catalog.logs, 0)
    for log in catalog.logs.values():
        for size in log.list_all():
            sizes[log.name] += size
            progress(done := done + 1, total)
    states = _states(catalog)
    logs = sorted(
        catalog.logs.values(), key=lambda log: (log.source.epoch if log.source else 0, log.as_ancestor().index)
    )
    return [_listed(catalog, log, states[log.name], sizes[log.name]) for log in logs]


def _states(catalog: Catalog) -> dict[str, State]:
    states: dict[str, State] = {name: "empty" if log.is_empty() else "continued" for name, log in catalog.logs.items()}
    ends = catalog.ends()
    for end in ends:
        states |= {one.log: "abandoned" for one in end.ancestors if not one.restored_us}
    for end in ends:
        states[end.name] = "forked" if is_fork(ends) else "newest"
    return states


def _listed(catalog: Catalog, log: Log, state: State, segment_bytes: int) -> ListedLog:
    source, periods = log.source, restorable_periods(log)
    return ListedLog(
        name=log.name,
        cluster=log.name.rpartition("-log-")[0],
        group=source.shards.group if source and source.shards else None,
        state=state,
        parent=log.ancestors[0].log if log.ancestors else None,
        rolled_back_to_ms=log.header.rolled_back_to_ms if log.header else None,
        periods=periods,
        gaps=gaps_between(log, periods),
        segments=sum(1 for _ in log.newest_first()),
        segment_bytes=segment_bytes,
        backups=[_full_backup(name, catalog.manifests[name]) for name in sorted(map(name_of, log.bases))],
    )


def _newest(catalog: Catalog, log: Log, listing: Listing) -> Newest:
    """Return the end of `log`, as a restore would plan it. Raises `BackupError` if that would fail."""
    [listed] = [one for one in listing.logs if one.name == log.name]
    if not listed.periods:
        Replay(catalog, log)  # its error is more exact
        raise BackupError(f"{log.location} holds no write yet")
    end = listed.periods[-1].end
    try:
        replay = Replay(catalog, log, None, listing.warnings.append)
    except BackupError as error:
        is_encrypted = isinstance(error, OtherKey) or any(one.encrypted for one in listed.backups[-1:])
        has_gap_at_end = any(gap.start == end for gap in listed.gaps)
        if log.passphrase is not None or not is_encrypted:
            raise
        if has_gap_at_end:
            raise BackupError(f"{log.location} ends with a gap; give --key-file to see why") from error
        listing.warnings.append(
            "without --key-file, the times of encrypted log segments are wrong if the clocks were ever set"
        )
        return Newest(log.name, end.index, end.time_ms)
    replay.check_none_newer(end.time_ms)
    return Newest(log.name, replay.plan.place.index, end.time_ms)


def _subdirectories(location: Location) -> list[str]:
    with reported(location, "list"):
        return sorted(name for name in location.directories() if not name.startswith(".") and name != "lost+found")


def _search(location: Location, path: str, warn: Callable[[str], None]) -> Iterator[FullBackup]:
    """Yield the backup in `location`. One level down, also yield those in its subdirectories, such as a cluster's groups."""
    try:
        with reported(location, "list"):
            names = location.names()
        if MANIFEST_FILE in names and (manifest := find_manifest(location)):
            yield _full_backup(path, manifest)
        elif DATA_FILE in names:
            warn(f"{location} {_INCOMPLETE}")
        elif any(map(LOG_NAME.match, names)):
            warn(f"{location} holds a continuous backup; list it separately")
        elif "/" not in path:
            for name in _subdirectories(location):
                yield from _search(location.child(name), f"{path}/{name}", warn)
    except BackupError as error:
        warn(str(error))
