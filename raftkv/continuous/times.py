"""Relates wall-clock times to the logs: which one was running at a moment, and what its own clock showed then.

A log's clock counts elapsed time. Each piece records its *offset* to the wall clock, which changes when that is set.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import Final

from raftkv.continuous.header import Ancestor
from raftkv.continuous.log import Log
from raftkv.continuous.pieces import Content, DamagedPiece, OtherKey, Piece
from raftkv.history.protocol import Moment, Place

OVERLAPPING: Final = 16
"""How many neighbouring pieces are searched, because some may be torn or on side branches."""
_TOLERANCE_MS: Final = 1_000


def log_at(logs: Mapping[str, Log], log: Log, moment: Moment, warn: Callable[[str], None]) -> Log:
    """Return `log`, or the ancestor among `logs` that was running at `moment`, which is not an age."""
    line = [(one, logs[one.log]) for one in log.ancestors if one.restored_us and one.log in logs]
    if isinstance(moment, Place):
        return [log, *(parent for ancestor, parent in line if moment.index < ancestor.restored_us)][-1]
    while line and not _had_begun(log, *line[0], moment.ms):
        log = line.pop(0)[1]
    if log.ancestors and log.ancestors[0].log not in logs and moment.ms < _restored_ms(log.ancestors[0]):
        warn(f"the run of that time has been deleted, and {log.name} began later, perhaps with another state")
    for _, earlier in line:
        if _end_ms(earlier) > moment.ms + _TOLERANCE_MS:
            warn(f"the earlier log {earlier.name} also reaches that time, so a clock was wrong; --log selects it")
            break
    return log


def _had_begun(heir: Log, ancestor: Ancestor, parent: Log, wall_ms: int) -> bool:
    """The heir may have started with a fast clock that was corrected later. Its first write then shows the real time."""
    if wall_ms >= _restored_ms(ancestor):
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
    began_fast = bool(log.ancestors) and wall_ms < _restored_ms(log.ancestors[0])
    return latest_ms if began_fast else near_ms


def _restored_ms(ancestor: Ancestor) -> int:
    return ancestor.restored_ms or ancestor.restored_us // 1000


def _end_ms(log: Log) -> int:
    return 0 if (newest := log.newest()) is None else newest.clock_ms + _latest_offset(log)


def _latest_offset(log: Log) -> int:
    return _first_offset(log, log.newest_first(), 0)


def _first_offset(log: Log, pieces: Iterator[Piece], default_ms: int) -> int:
    return next((content.offset_ms for content in _contents(log, pieces)), default_ms)


def _contents(log: Log, pieces: Iterator[Piece]) -> Iterator[Content]:
    for piece in islice(pieces, OVERLAPPING):
        with suppress(DamagedPiece, OtherKey):
            yield log.read(piece)
