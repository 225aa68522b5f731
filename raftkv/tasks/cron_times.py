"""The times of a cron expression in a time zone, as whole seconds since the epoch.

cronsim finds matches on a wall clock that never changes, and this module maps them to the zone, as Debian's cron does:

- An expression whose minute or hour starts with ``*`` is due whenever the wall clock shows a match.
- Any other is due when the wall clock first reaches or passes a match. So a skipped match is due at the change, and a
  repeated one only once.

A *wall time* is the seconds since the epoch plus the zone's offset. No zone changes its offset twice within a day.
"""

import math
from bisect import bisect_left
from datetime import UTC, timedelta, tzinfo
from typing import Final
from zoneinfo import ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from raftkv.errors import InvalidSettings
from raftkv.support.dates import datetime
from raftkv.tasks.zones import newest_zone

_DAY_S: Final = 86_400
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_SECOND: Final = timedelta(seconds=1)
_NICKNAMES: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}


def expand_nickname(expression: str) -> str:
    """Return the fields that a nickname such as ``@daily`` stands for. Any other expression is unchanged.

    Raises:
        InvalidSettings: The nickname is unknown.
    """
    if not isinstance(expression, str) or not (name := expression.strip().lower()).startswith("@"):
        return expression
    if name not in _NICKNAMES:
        raise InvalidSettings(
            f"the cron expression {expression!r} is invalid: use 5 fields, or {', '.join(_NICKNAMES)}"
        )
    return _NICKNAMES[name]


class CronTimes:
    """The times at which `expression` is due in `zone`.

    Raises:
        InvalidSettings: The expression or the zone is invalid.
    """

    def __init__(self, expression: str, zone: str) -> None:
        try:
            self._zone: tzinfo = UTC if zone == "UTC" else newest_zone(zone)
        except ZoneInfoNotFoundError, ValueError, TypeError, OSError:
            raise InvalidSettings(f"there is no time zone {zone!r}; use a name such as 'Europe/Berlin'") from None
        expression = expand_nickname(expression)
        try:
            CronSim(expression, _EPOCH)
        except (CronSimError, AttributeError, AssertionError, TypeError) as error:
            raise InvalidSettings(f"the cron expression {expression!r} is invalid: {error}") from None
        self._expression = expression
        self._fixed = not any(field.startswith("*") for field in expression.split()[-5:-3])

    def wall(self, time_s: float) -> int:
        """Return the highest wall time that has been shown up to `time_s`."""
        return self._highest_wall(math.floor(time_s))

    def after(self, time_s: float, reached: int = 0) -> float:
        """Return the first time later than `time_s`, or infinity.

        `reached` is a wall time that has been shown by other zone data. It counts like a wall time that is repeated.
        """
        now = math.floor(time_s)
        if self._fixed:
            wall = self._match(max(self._highest_wall(now), reached), 1)
            return math.inf if wall is None else self._first_reached(wall)
        found = self._shown(now + 1, 1)
        return math.inf if found is None else found

    def latest(self, time_s: float) -> float:
        """Return the last time up to `time_s`, or 1 if there is none."""
        now = math.floor(time_s)
        if self._fixed:
            wall = self._match(self._highest_wall(now) + 1, -1)
            return 1 if wall is None else max(self._first_reached(wall), 1)
        return max(self._shown(now, -1) or 1, 1)

    def _match(self, wall: int, direction: int) -> int | None:
        """Return the nearest matching wall time after `wall`, or with a `direction` of -1, before it."""
        found = next(CronSim(self._expression, _EPOCH + wall * _SECOND, reverse=direction < 0), None)
        return None if found is None else (found - _EPOCH) // _SECOND

    def _offset(self, time: int) -> int:
        return ((_EPOCH + time * _SECOND).astimezone(self._zone).utcoffset() or timedelta()) // _SECOND

    def _change(self, start: int, end: int) -> int | None:
        """Return the time nearest to `start`, on the way to `end`, that has another offset. `end` may be earlier."""
        offset, direction = self._offset(start), 1 if end >= start else -1
        times = range(start, end + direction, direction)
        for skipped in range(0, len(times), _DAY_S):
            day = times[skipped : skipped + _DAY_S]
            if self._offset(day[-1]) != offset:
                return day[bisect_left(day, True, key=lambda time: self._offset(time) != offset)]
        return None

    def _highest_wall(self, time: int) -> int:
        """Return the highest wall time that has been shown up to `time`."""
        before = self._change(time, time - _DAY_S)
        return max(each + self._offset(each) for each in (time, time if before is None else before))

    def _first_reached(self, wall: int) -> int:
        """Return the first time at which the wall clock shows `wall` or more."""
        times = range(wall - _DAY_S, wall + _DAY_S)
        return times[bisect_left(times, wall, key=self._highest_wall)]

    def _shown(self, start: int, direction: int) -> int | None:
        """Return the nearest time, from `start` on in `direction`, at which the wall clock shows a match."""
        time = start
        while abs(time - start) < 50 * 366 * _DAY_S:  # every match may fall into a skipped hour
            offset = self._offset(time)
            wall = self._match(time + offset - direction, direction)
            if wall is None:
                return None
            change = self._change(time, wall - offset)
            if change is None:
                return wall - offset
            time = change
        return None
