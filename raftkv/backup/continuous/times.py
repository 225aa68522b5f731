"""Relates wall-clock times to the logs: which one was running at a moment, and what its own clock showed then.

A log's clock counts elapsed time. Each segment records its *offset* to the wall clock, which changes when that is set.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC
from itertools import islice
from typing import Final

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import HEADER_FILE, Ancestor
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import Content, DamagedLogSegment, LogSegment, OtherKey
from raftkv.backup.history.moments import shown
from raftkv.backup.history.protocol import Moment, Place
from raftkv.backup.stores.location import no_warning
from raftkv.errors import BackupError

OVERLAPPING: Final = 16
"""How many neighbouring segments are searched, because some may be torn or on side branches."""
_TOLERANCE_MS: Final = 1_000


def log_at(logs: Mapping[str, Log], log: Log, moment: Moment, warn: Callable[[str], None]) -> Log:
    """Return `log`, or the ancestor among `logs` that was running at `moment`, which is not an age."""
    line = [(one, logs[one.log]) for one in log.ancestors if one.restored_us and one.log in logs]
    if isinstance(moment, Place):
        return [log, *(parent for ancestor, parent in line if moment.index < ancestor.restored_us)][-1]
    while line and not _had_begun(log, *line[0], moment.ms):
        log = line.pop(0)[1]
    if log.ancestors and log.ancestors[0].log not in logs and moment.ms < log.ancestors[0].restored_at_ms:
        warn(f"the run of that time has been deleted, and {log.name} began later, perhaps with another state")
    for _, earlier in line:
        if _end_ms(earlier) > moment.ms + _TOLERANCE_MS:
            warn(f"the earlier log {earlier.name} also reaches that time, so a clock was wrong; --log selects it")
            break
    return log


def check_not_abandoned(catalog: Catalog, end: Log, moment: Moment, warn: Callable[[str], None]) -> None:
    """Raise `BackupError` if the cluster was in a log at `moment` that the line of descent of `end` has set aside.

    If the line may have been idle then, beside the other side of a fork, only warn.
    """
    line = {end.name, *(one.log for one in end.ancestors if one.restored_us)}
    others = [log for name, log in catalog.logs.items() if name not in line and log.group == end.group]
    if not (others := [log for log in others if not log.is_empty()]):
        return
    found, set_aside = log_at(catalog.logs, end, moment, no_warning), {one.log for one in end.ancestors}
    if isinstance(moment, Place):
        what = f"position {moment}"
        holders = [] if _has_entry(found, moment.index) else [log for log in others if _has_entry(log, moment.index)]
    else:
        what = f"the state of {shown(moment.ms, UTC)}"
        has_begun = not found.ancestors or began_ms(found) <= moment.ms
        if has_begun and moment.ms <= last_write_ms(found):
            return
        others = [log for log in others if began_ms(log) <= moment.ms]
        running = [log for log in others if moment.ms <= last_write_ms(log)]
        holders = [log for log in others if _has_replaced(catalog, log, found)] if has_begun else running
        holders += [log for log in running if HEADER_FILE in log.archived]  # its ancestors are unknown
        if running and set_aside.isdisjoint(log.name for log in holders):
            warn(f"another log was written after that time; --log {max(running, key=began_ms).name} selects it")
    if holder := max((log for log in holders if log.name in set_aside), key=began_ms, default=None):
        raise BackupError(f"{what} is in a log that a rollback has abandoned; to use it, give --log {holder.name}")


def _has_entry(log: Log, index: int) -> bool:
    return (log.ancestors[0].restored_us if log.ancestors else 0) <= index <= log.as_ancestor().index


def _has_replaced(catalog: Catalog, later: Log, log: Log) -> bool:
    """Return whether `log` had ended when `later` began."""
    seen = [one for one in later.ancestors if one.log == log.name]
    return bool(seen) and (not all(map(log.has_grown_since, seen)) or log.name in catalog.fenced())


def _had_begun(heir: Log, ancestor: Ancestor, parent: Log, wall_ms: int) -> bool:
    """The heir may have started with a fast clock that was corrected later. Its first write then shows the real time."""
    if wall_ms >= ancestor.restored_at_ms:
        return True
    if wall_ms <= _end_ms(parent):
        return False
    for content in _contents(heir, heir.oldest_first(-1)):
        for record in content.records:
            if record.clock_ms > content.start.clock_ms:
                return record.clock_ms + _latest_offset(heir) <= wall_ms
    return False


def offset_near(log: Log, wall_ms: int, warn: Callable[[str], None]) -> int:
    """Return the wall clock minus the log's clock at about `wall_ms`."""
    latest_ms = _latest_offset(log)
    near_ms = _first_offset(log, log.oldest_first(wall_ms - latest_ms), latest_ms)
    before_ms = _first_offset(log, log.newest_first(wall_ms - near_ms), near_ms)
    offsets = _first_offset(log, log.oldest_first(-1), near_ms), before_ms, near_ms, latest_ms
    if max(offsets) - min(offsets) > _TOLERANCE_MS:
        warn(f"the wall clock was set while {log.name} was written, so check the result; a position in --at is exact")
    began_fast = bool(log.ancestors) and wall_ms < log.ancestors[0].restored_at_ms
    return latest_ms if began_fast else near_ms


def began_ms(log: Log) -> int:
    """Return the Unix time at which `log` was restored, or else that of its oldest header or manifest; 0 if unknown."""
    if log.ancestors:
        return log.ancestors[0].restored_at_ms
    sources = log.bases if log.header is None else [*log.bases, log.header.source]
    return min((source.created_ms for source in sources), default=0)


def last_write_ms(log: Log) -> int:
    """Return a Unix time after which `log` holds no write."""
    last = 0 if (newest := log.newest()) is None else newest.last
    return max([_end_ms(log), *(base.created_ms for base in log.bases if base.index > last)])


def _end_ms(log: Log) -> int:
    return 0 if (newest := log.newest()) is None else newest.clock_ms + _latest_offset(log)


def _latest_offset(log: Log) -> int:
    return _first_offset(log, log.newest_first(), 0)


def _first_offset(log: Log, segments: Iterator[LogSegment], default_ms: int) -> int:
    return next((content.offset_ms for content in _contents(log, segments)), default_ms)


def _contents(log: Log, segments: Iterator[LogSegment]) -> Iterator[Content]:
    for segment in islice(segments, OVERLAPPING):
        with suppress(DamagedLogSegment, OtherKey), log.unless_archived(segment):
            yield log.read(segment)
