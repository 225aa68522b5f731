"""Chooses the full backup and the log segments that lead to a moment of one log.

Invariants:

- A plan follows the parents back from its last segment. What a deposed leader, a torn upload or an abandoned past has
  left is a side branch, to which no parent leads.
- A full backup is the base only if the segments have its digest at its index.
- A plan never stops short in silence. A missing or damaged segment is an error. Only a torn last segment is a warning.
"""

from collections.abc import Callable, Iterator
from datetime import UTC
from itertools import islice
from typing import Final, NamedTuple

from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import ROOT, Content, DamagedLogSegment, LogSegment, OtherKey, TornLogSegment
from raftkv.backup.continuous.times import OVERLAPPING, offset_near
from raftkv.backup.full.manifest import Source
from raftkv.backup.history.moments import shown, unix_time_advice
from raftkv.backup.history.protocol import Moment, Place
from raftkv.errors import BackupError

_CLOCK_TOLERANCE_MS: Final = 60_000


class Plan(NamedTuple):
    """Replay `segments` on `base` up to `place`. Without a base, the first segment begins at the empty state."""

    base: Source | None
    segments: list[LogSegment]
    place: Place


class Break(BackupError):
    """The log cannot be followed beyond the entry `index`, and perhaps not that far."""

    def __init__(self, reason: str, index: int) -> None:
        super().__init__(reason)
        self.index = index


def make_plan(log: Log, moment: Moment | None, warn: Callable[[str], None]) -> Plan:
    """Return the plan for `moment`, which is not an age, or for the end of `log`. Raises `BackupError`."""
    try:
        if moment is None:
            return plan_end(log, warn)
        return _plan_place(log, moment) if isinstance(moment, Place) else _plan_time(log, moment.ms, warn)
    except Break as error:
        if log.archived:
            raise BackupError(f"{error}. Some of its files are archived: {min(log.archived.values())}") from None
        raise BackupError(f"{error}. {_advice(log, error.index)}{unix_time_advice(moment)}") from None


def follow_parents(log: Log, tip: LogSegment, place: Place) -> Plan:
    """Return the plan for `place` in the segment `tip`, from the latest base. Raises `Break` if none leads there."""
    whole = place.index - (place.commands is not None)
    bases = sorted(log.bases, key=lambda base: (base.index, base.created_ms), reverse=True)
    segments, older = [tip], log.newest_first(tip.clock_ms)
    while True:
        segment = segments[-1]
        for base in bases:
            if segment.after <= base.index <= min(segment.last, whole) and _leads_through(log, segment, base, whole):
                return Plan(base, segments[::-1], place)
        if segment.after == 0:
            return Plan(None, segments[::-1], place)
        if segment.parent == ROOT:
            raise Break(_gap_before(segment, log), segment.after)
        if (parent := _parent_of(segment, older)) is None:
            raise Break(
                f"the log segment that ends at entry {segment.after} is missing from {log.location}", segment.after
            )
        segments.append(parent)


def _gap_before(segment: LogSegment, log: Log) -> str:
    return f"{log.location} has a gap up to entry {segment.after}, and no full backup covers it"


def _parent_of(segment: LogSegment, older: Iterator[LogSegment]) -> LogSegment | None:
    return next((one for one in older if one.id == segment.parent and one.last == segment.after), None)


def _leads_through(log: Log, segment: LogSegment, base: Source, whole: int) -> bool:
    """Return whether `base` is a state in `segment`, for a replay up to the entry `whole`."""
    point = _read(log, segment).point(base.index)
    if point.digest:
        return point.digest.hex() == base.digest
    # The uploader had copied this entry from its WAL. The replay checks the base at the end of the segment.
    return segment.last <= whole and point.clock_ms == base.clock_ms


def _read(log: Log, segment: LogSegment) -> Content:
    try:
        return log.read(segment)
    except DamagedLogSegment as error:
        raise Break(str(error), segment.after) from error


def _order_of(base: Source, offset_ms: int) -> tuple[int, int]:
    """Return what compares with `LogSegment.order`. A node without a log records only when it made the backup."""
    return base.clock_ms or base.created_ms - offset_ms, base.index


def _only(base: Source) -> Plan:
    return Plan(base, [], Place(base.index))


# The end.


def plan_end(log: Log, warn: Callable[[str], None]) -> Plan:
    """Return the plan for the newest state of `log`. Raises `Break` or `OtherKey` if that cannot be restored."""
    skipped: dict[LogSegment, BackupError] = {}
    tip, offset_ms = None, 0
    for segment in log.newest_first():
        try:
            tip, offset_ms = segment, log.read(segment).offset_ms
            break
        except DamagedLogSegment as error:
            skipped[segment] = error
        except OtherKey as error:  # a later full backup may have this key
            skipped[segment] = error
            break
    # A backup from before the first batch has the clock 0. It precedes every later segment, whatever its wall clock.
    bases = [base for base in log.bases if base.clock_ms != 0 or tip is None or not tip.clock_ms]
    base = max(bases, key=lambda base: _order_of(base, offset_ms), default=None)
    reached = max((0, 0) if tip is None else tip.order, (0, 0) if base is None else _order_of(base, offset_ms))
    _check_skipped(log, skipped, reached, warn)
    if tip is not None and (base is None or _order_of(base, offset_ms) < tip.order):
        return follow_parents(log, tip, Place(tip.last))
    if base is None:
        raise Break(f"{log.location} has neither a complete log segment nor a full backup", 0)
    return _only(base) if tip is None else _plan_after(log, tip, base, reached[0] - tip.clock_ms, warn)


def _check_skipped(
    log: Log, skipped: dict[LogSegment, BackupError], reached: tuple[int, int], warn: Callable[[str], None]
) -> None:
    """Raise unless each unusable segment beyond `reached` is torn, and follows that state directly."""
    for segment, error in skipped.items():
        if segment.order <= reached:
            continue
        if isinstance(error, OtherKey):
            raise error
        if not isinstance(error, TornLogSegment):
            raise Break(str(error), reached[1])
        if segment.after > reached[1]:
            if segment.parent == ROOT:
                raise Break(_gap_before(segment, log), reached[1])
            raise Break(f"{error}, and the log segment before it is missing or damaged", reached[1])
        warn(f"{error}. Its upload was probably interrupted, so the log ends before it")


def _plan_after(log: Log, tip: LogSegment, base: Source, later_ms: int, warn: Callable[[str], None]) -> Plan:
    """Return the plan for a log whose newest full backup seems to be `later_ms` newer than its last segment."""
    if base.index == tip.last:
        return _only(base)
    if base.index < tip.last and not base.clock_ms:  # the wall clock of its node may have been ahead
        try:
            plan = follow_parents(log, tip, Place(tip.last))
            if plan.base is not None and plan.base.digest == base.digest:
                return plan
        except Break:
            if later_ms < _CLOCK_TOLERANCE_MS:
                raise
    warn(f"the log ends at entry {tip.last}, before the newest full backup. No write after that backup was uploaded")
    return _only(base)


# Earlier moments.


def _plan_place(log: Log, place: Place) -> Plan:
    exact = [base for base in log.bases if Place(base.index) == place]
    base = max(exact, key=lambda base: base.created_ms, default=None)
    try:
        segment = _segment_with(log, place)
        plan = follow_parents(log, segment, place)
    except Break, OtherKey:
        if base is None:
            raise
        return _only(base)
    return _only(base) if base is not None and (base.clock_ms or 0) > segment.clock_ms else plan


def _segment_with(log: Log, place: Place) -> LogSegment:
    problem = f"{log.location} does not hold position {place}"
    other_key = None
    for segment in log.newest_first():
        if segment.after < place.index <= segment.last:
            try:
                log.read(segment)
            except OtherKey as error:  # a leader with a new passphrase uploads earlier entries again
                other_key = error
                continue
            except TornLogSegment as error:
                if all(other.parent != segment.id for other in log.oldest_first(segment.clock_ms - 1)):
                    continue
                problem = str(error)
                break
            except DamagedLogSegment as error:
                problem = str(error)
                break
            return segment
    else:
        if other_key is not None:
            raise other_key
    raise Break(problem, place.index - 1)


def _plan_time(log: Log, wall_ms: int, warn: Callable[[str], None]) -> Plan:
    offset_ms = offset_near(log, wall_ms, warn)
    clock_ms, time = wall_ms - offset_ms, shown(wall_ms, UTC)
    before = next(log.newest_first(clock_ms), None)
    later = list(islice(log.oldest_first(clock_ms), OVERLAPPING))
    problem = f"{log.location} does not hold the state of {time}"
    for segment in later:
        try:
            content = log.read(segment)
        except DamagedLogSegment as error:
            problem = str(error)
            continue
        index = max((one.index for one in content.records if one.clock_ms <= clock_ms), default=segment.after)
        reached_ms = content.point(index).clock_ms
        if not 0 < reached_ms <= clock_ms:
            continue
        if before is not None and before.order > (reached_ms, index):  # that branch was abandoned only afterwards
            return follow_parents(log, before, Place(before.last))
        return follow_parents(log, segment, Place(index))
    earlier = [base for base in log.bases if _order_of(base, offset_ms)[0] <= clock_ms]
    for base in earlier:
        is_latest = before is None or before.order <= _order_of(base, offset_ms)
        if is_latest and wall_ms <= base.created_ms:  # nothing was written between the two
            return _only(base)
    last = max([0 if before is None else before.last, *(base.index for base in earlier)])
    has_gap = bool(later) or any(base.index > last for base in log.bases)
    if before is not None and before.clock_ms == clock_ms and not log.is_torn(before):  # the end of a listed period
        if has_gap:
            warn(f"the log has a gap after entry {before.last}, so later writes in the same millisecond may be missing")
        return follow_parents(log, before, Place(before.last))
    if has_gap:
        raise Break(problem, last)
    warn(f"the backup ends before {time}: the cluster was idle, or did not upload its last writes")
    return plan_end(log, warn)


def _advice(log: Log, limit: int) -> str:
    """Return the next step for a log that cannot be followed beyond the entry `limit`."""
    ends = {segment.last for segment in log.newest_first()} | {base.index for base in log.bases}
    while index := max((end for end in ends if end <= limit), default=0):
        try:
            _plan_place(log, Place(index))
        except Break as error:
            limit = min(error.index, index - 1)
        except OtherKey:
            break
        else:
            return f"To restore the last state before that, give --at {index}"
    if log.bases:
        first = min(log.bases, key=lambda base: base.created_ms)
        return f"The oldest full backup is from {shown(first.created_ms, UTC)}; to restore it, give --at {first.index}"
    if log.ancestors:
        return f"To restore the cluster from which this one was restored, give --log {log.ancestors[0].log}"
    return "Nothing can be restored from it; move it away"
