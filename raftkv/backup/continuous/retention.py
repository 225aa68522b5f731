"""Deletes old log segments, and the backups of a cluster's ancestors. `full.retention` deletes its own backups.

Invariants:

- A segment is deleted only if it precedes every full backup of its log, so each of those can still be replayed on.
- An ancestor loses nothing until its heir has a full backup, nor if it has written on since the restore without
  having been fenced.
- A log loses nothing while the store fails to return one of its manifests, nor after it was set aside.
- A log that an operator has superseded loses nothing until its heir has a full backup from after `held_until_ms`.
- An earlier log with an archived header or manifest is left to the store's own lifecycle rules.
"""

from collections import deque

from raftkv.backup.continuous.catalog import Catalog, short_id
from raftkv.backup.continuous.header import HEADER_FILE, Ancestor, Header, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import LogSegment
from raftkv.backup.continuous.parallel import in_parallel
from raftkv.backup.full.archive import delete_backup
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.retention import first_of_periods, name_of
from raftkv.backup.stores.location import Location, reported, with_brief_retries
from raftkv.errors import BackupError


def check_all_read(catalog: Catalog, log: Log) -> None:
    """Raise `BackupError` if `log` may have a full backup that the store has failed to return."""
    for name in (*catalog.unanswered, *catalog.archived):
        if short_id(name) == short_id(log.name):
            raise BackupError(catalog.unreadable[name])


def prune_segments(log: Log) -> None:
    """Delete the segments before the oldest full backup, except the newest, which a leader continues."""
    if not log.bases:
        return
    newest = log.newest()
    for period in reversed(log.periods()):
        segments = log.segments_in(period)
        old = [
            segment for segment in segments if segment != newest and all(_precedes(segment, base) for base in log.bases)
        ]
        _delete_segments(log, period, old)
        if len(old) < len(segments):
            return


def _precedes(segment: LogSegment, base: Source) -> bool:
    return segment.order < (base.clock_ms, base.index) if base.clock_ms else segment.last < base.index


def prune_ancestors(catalog: Catalog, heir: Header, keep: int, period_ms: int = 0) -> list[str]:
    """Delete old full backups in the line of descent of `heir`, and return their names. `catalog` may be out of date.

    It keeps the newest `keep`. Each start makes one, so it also keeps the first in `keep` - 1 periods of `period_ms`.
    """
    own = catalog.log(log_name(heir.source))
    if not own.bases:
        return []
    fenced = catalog.fenced()
    set_aside = {one.log for one in heir.ancestors if not one.restored_us}
    line = [one for one in heir.ancestors if one.log not in set_aside]
    line = [one for one in line if (one.held_until_ms or 0) <= own.bases[0].created_ms]
    logs = {one: catalog.logs[one.log] for one in line if _may_prune(catalog, one, fenced)}
    starts = [start for log in (own, *logs.values()) for start in _starts_of(log)]
    bases = [base for log in (own, *logs.values()) for base in log.bases]
    kept = starts[:keep] + first_of_periods(starts, period_ms, keep - 1) + first_of_periods(bases, period_ms, keep - 1)
    deleted: list[str] = []
    for ancestor, log in logs.items():
        surplus = [start for start in _starts_of(log) if start not in kept]
        if surplus or not _starts_of(log):
            current = _read_again(log)
            if _may_prune(current, ancestor, fenced):
                deleted += _delete_backups(current, current.logs[log.name], surplus)
    _delete_abandoned(catalog, heir)
    return deleted


def delete_whole_log(catalog: Catalog, log: Log) -> None:
    """Delete the full backups, the segments and the header of `log`."""
    _delete_backups(catalog, log, log.bases)


def _read_again(log: Log) -> Catalog:
    return Catalog(with_brief_retries(log.root), log.passphrase, short_id(log.name))


def _may_prune(catalog: Catalog, ancestor: Ancestor, fenced: set[str]) -> bool:
    log = catalog.logs.get(ancestor.log)
    return log is not None and not log.archived and (log.name in fenced or not log.has_grown_since(ancestor))


def _delete_abandoned(catalog: Catalog, heir: Header) -> None:
    """Delete what other starts have left: those that were killed before their first backup, and those that were fenced."""
    line, own_claim = {ancestor.log for ancestor in heir.ancestors}, heir.source.claim or ""
    for name, log in catalog.logs.items():
        if name in line or log.archived:
            continue
        if claim := log.claim():
            if claim < own_claim:
                _delete_backups(catalog, log, log.bases)
        elif log.ancestors and log.ancestors[0].log in line and log.is_empty():
            _delete_if_empty(_read_again(log), name)


def _starts_of(log: Log) -> list[Source]:
    """Return where replays can begin, newest first. A short first run has no full backup, and needs none."""
    return [log.header.source] if log.header and not log.bases and not log.ancestors else log.bases


def _delete_backups(catalog: Catalog, log: Log, surplus: list[Source]) -> list[str]:
    check_all_read(catalog, log)
    names = [name_of(base) for base in log.bases if base in surplus]
    for name in sorted(names):  # so that an interruption makes no older state the log's newest
        delete_backup(catalog.location.child(name))
    log.bases = [base for base in log.bases if base not in surplus]
    if log.bases:
        prune_segments(log)
    else:
        _delete_log(catalog, log)
    return names


def _delete_if_empty(catalog: Catalog, name: str) -> None:
    if not catalog.unreadable and (log := catalog.log(name)).is_empty():
        _delete_log(catalog, log)


def _delete_log(catalog: Catalog, log: Log) -> None:
    for name in catalog.incomplete:
        if short_id(name) == short_id(log.name):
            delete_backup(catalog.location.child(name))
    for period in reversed(log.periods()):
        _delete_segments(log, period, log.segments_in(period))
    with reported(log.location, "delete"):
        log.location.delete(HEADER_FILE)
        log.location.delete_if_empty()


def _delete_segments(log: Log, period: int, segments: list[LogSegment]) -> None:
    directory = log.location.child(str(period))
    with reported(directory, "delete in"):
        deque(in_parallel(directory, _delete_segment, segments[::-1]), maxlen=0)
        if len(segments) == len(log.segments_in(period)):
            directory.delete_if_empty()


def _delete_segment(directory: Location, segment: LogSegment) -> None:
    directory.delete(str(segment))
