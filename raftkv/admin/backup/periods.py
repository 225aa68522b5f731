"""The periods of a log that can be restored, and the gaps between them.

They follow from the names of the log segments. Only those at the ends are read, so damage inside a file stays unseen.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from msgspec import Struct

from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import DamagedLogSegment, LogSegment, OtherKey
from raftkv.backup.full.manifest import Source


class Mark(Struct, frozen=True, order=True):
    """The state after the entry `index`, and its Unix time."""

    index: int
    time_ms: int


class Period(Struct, frozen=True, order=True):
    """The moments from `start` to `end`."""

    start: Mark
    end: Mark


class _Chain(NamedTuple):
    """The segments whose parents lead to `base`, or to the empty state. The oldest is first."""

    base: Source | None
    segments: list[LogSegment]


def restorable_periods(log: Log) -> list[Period]:
    """Return the periods in order. A full backup without segments is a period of one moment. Raises `BackupError`."""
    found = [Period(mark, mark) for mark in map(_mark_of, log.bases)]
    found += filter(None, (_period_of(log, chain) for chain in _chains(log)))
    periods: list[Period] = []
    for period in sorted(found):
        if periods and period.start.index <= periods[-1].end.index:
            periods[-1] = Period(periods[-1].start, max(periods[-1].end, period.end))
        else:
            periods.append(period)
    return periods


def gaps_between(log: Log, periods: list[Period]) -> list[Period]:
    """Return what lies between `periods`, and after them if the newest segments cannot be reached."""
    if (newest := log.newest()) is None or not periods:
        return []
    gaps = [Period(earlier.end, later.start) for earlier, later in pairwise(periods)]
    if newest.last > periods[-1].end.index:
        marks = _marks_in(log, newest) or [Mark(newest.last, newest.clock_ms)]
        gaps.append(Period(periods[-1].end, marks[-1]))
    return gaps


def _mark_of(base: Source) -> Mark:
    return Mark(base.index, base.created_ms)


def _chains(log: Log) -> list[_Chain]:
    chains: list[_Chain] = []
    by_segment: dict[str, _Chain] = {}
    for segment in log.oldest_first(-1):
        if (chain := by_segment.get(segment.parent)) is None:
            base = min(_bases_in(log, segment), key=_mark_of, default=None)
            if base is None and segment.after:
                continue
            chains.append(chain := _Chain(base if segment.after else None, []))
        chain.segments.append(segment)
        by_segment[segment.id] = chain
    return chains


def _bases_in(log: Log, segment: LogSegment) -> Iterator[Source]:
    for base in log.bases:
        if segment.after <= base.index <= segment.last and (base.clock_ms or 0) <= segment.clock_ms:
            yield base


def _period_of(log: Log, chain: _Chain) -> Period | None:
    timed = [segment for segment in chain.segments if segment.clock_ms]  # a cluster's first entries have no time
    if not timed:
        return None
    starts = _marks_in(log, timed[0]) if chain.base is None else [_mark_of(chain.base)]
    starts = starts or sorted(_mark_of(base) for segment in timed[1:] for base in _bases_in(log, segment))
    for segment in reversed(timed):
        if starts and (marks := _marks_in(log, segment)):
            start, end = starts[0], max(starts[0], marks[-1])
            return Period(start, Mark(end.index, max(start.time_ms, end.time_ms)))  # a no-op has the last write's time
    return None


def _marks_in(log: Log, segment: LogSegment) -> list[Mark]:
    """Return the states in `segment`, or none if it is unreadable. Without its key, only the log's clock is known."""
    try:
        with suppress(DamagedLogSegment), log.unless_archived(segment):
            content = log.read(segment)
            points = map(content.point, range(segment.after, segment.last + 1))
            return [Mark(point.index, point.clock_ms + content.offset_ms) for point in points if point.clock_ms]
    except OtherKey:
        return [Mark(segment.last, segment.clock_ms)]
    return []
