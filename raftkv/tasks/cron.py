"""Schedules, and the thread that fires them.

Every worker computes the times of a schedule and tries to fire each one. The cluster sees only absolute times. It
remembers the last one of each schedule, and ignores that time and earlier ones.
"""

from __future__ import annotations

import hashlib
import logging
import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, tzinfo
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

import msgspec
from cronsim import CronSim, CronSimError

from raftkv.client.command import AnyCommand, Value
from raftkv.errors import InvalidSettings, RaftkvError
from raftkv.tasks.task import TaskBase

LATE_S: Final = 60.0
"""A worker that is further behind than this fires only the last of the times that it missed."""
_RETRY_S: Final = 0.5

_log: Final = logging.getLogger("raftkv.worker")


class Schedule:
    """A call of `task` at the times of a cron expression. Times are seconds since the epoch.

    Raises:
        InvalidSettings: The expression or the zone is invalid, or the task has options that a schedule sets itself.
        InvalidArguments: The arguments do not fit the task.
    """

    def __init__(
        self, expression: str, zone: str, task: TaskBase, args: Sequence[object], kwargs: Mapping[str, object]
    ) -> None:
        for option in ("id", "delay", "at", "transaction"):
            if task.given.get(option) is not None:
                raise InvalidSettings(f"a task on a schedule cannot have the option {option}")
        self.task = task
        self._expression = expression
        self._payload = task.signature().encode_arguments(args, kwargs)
        try:
            self._zone: tzinfo = UTC if zone == "UTC" else ZoneInfo(zone)
        except (ZoneInfoNotFoundError, ValueError, TypeError, OSError):
            raise InvalidSettings(f"there is no time zone {zone!r}; use a name such as 'Europe/Berlin'") from None
        try:
            if self.after(time.time()) == math.inf:
                raise InvalidSettings(f"the cron expression {expression!r} matches no time")
        except (CronSimError, AttributeError) as error:
            raise InvalidSettings(f"the cron expression {expression!r} is invalid: {error}") from None
        call = (task.given["queue"], task.name, expression.split(), zone, args, kwargs)
        self.name = hashlib.sha256(msgspec.msgpack.encode(call, order="deterministic")).hexdigest()[:16]
        """The same in every process that defines this schedule."""

    def after(self, time_s: float) -> float:
        """Return the first time later than `time_s`, or infinity."""
        times = CronSim(self._expression, datetime.fromtimestamp(time_s, self._zone))
        # In an hour that is repeated, the next time on the clock face may have passed already.
        return next((found for each in times if (found := each.timestamp()) > time_s), math.inf)

    def latest(self, time_s: float) -> float:
        """Return the last time up to `time_s`."""
        times = CronSim(self._expression, datetime.fromtimestamp(time_s + 1, self._zone), reverse=True)
        return next((found for each in times if (found := each.timestamp()) <= time_s), 1.0)

    def command(self, time_s: float, *, missed: bool) -> AnyCommand:
        """Build the command that fires `time_s`. A time that was `missed` is not fired if the schedule is new."""
        task_id = f"{int(time_s) * 1_000_000:014x}-cron-{self.name}"
        more: tuple[Value, ...] = ("AT", int(time_s) * 1000, "CRON", self.name, *(("MISSED",) if missed else ()))
        return self.task.command(task_id, self._payload, *more)


def fire_schedules(schedules: Sequence[Schedule], run: Callable[[AnyCommand], object], stop: threading.Event) -> None:
    """Fire `schedules` with `run` until `stop` is set, starting with the last time that each may have missed."""
    started_s = time.time()
    due = {schedule: schedule.latest(started_s) for schedule in schedules}
    failing: set[Schedule] = set()
    while not stop.wait(_RETRY_S if failing else min(max(min(due.values()) - time.time(), 0), 1.0)):
        for schedule, time_s in due.items():
            now_s = time.time()
            if time_s > now_s or stop.is_set():
                continue
            if now_s - time_s > LATE_S:
                time_s = max(schedule.latest(now_s), time_s)
            try:
                run(schedule.command(time_s, missed=time_s <= started_s))
            except RaftkvError as error:
                if schedule not in failing:
                    _log.warning("the schedule of %s cannot be fired yet: %s", schedule.task.name, error)
                failing.add(schedule)
            else:
                failing.discard(schedule)
                due[schedule] = schedule.after(time_s)
