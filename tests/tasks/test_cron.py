"""The times of schedules, compared with a brute-force oracle, and what a worker fires when schedules change."""

import math
import zoneinfo
from bisect import bisect_right
from datetime import UTC, datetime
from functools import cache

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv.kv.coordination import rows
from raftkv.kv.replies import Failure
from raftkv.tasks.cron import Scheduler
from raftkv.tasks.cron_times import CronTimes
from tests.kv.driver import START_MS, Driver

HOUR_S, DAY_S = 3600, 86_400
STEP_S = 15 * 60
"""Every offset and every change that the oracle walks over is a multiple of this."""


def offset(zone, time_s):
    """Return the zone's offset in seconds."""
    return int(datetime.fromtimestamp(time_s, zoneinfo.ZoneInfo(zone)).utcoffset().total_seconds())


def changes_of(zone, first_year, last_year):
    """Yield the time of each change of the zone's offset."""
    start, end = (int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) for year in (first_year, last_year + 1))
    for week in range(start, end, 7 * DAY_S):
        if (before := offset(zone, week)) != offset(zone, week + 7 * DAY_S):
            yield next(each for each in range(week, week + 8 * DAY_S, STEP_S) if offset(zone, each) != before)


def oracle(zone, change_s, second, minutes, hours, fixed):
    """Walk the clock from three days before a change to three days after it, and list the times that are due."""

    def matches(wall):
        return wall % 60 == second and wall // 60 % 60 in minutes and wall // HOUR_S % 24 in hours

    due, highest = set(), None
    for time_s in range(change_s - 3 * DAY_S, change_s + 3 * DAY_S, STEP_S):
        wall = time_s + offset(zone, time_s)
        highest = wall if highest is None else highest
        if fixed and any(matches(skipped + second) for skipped in range(highest, wall, STEP_S)):
            due.add(time_s)
        if matches(wall + second) and (wall >= highest or not fixed):
            due.add(time_s + second)
        highest = max(highest, wall + STEP_S)
    return sorted(due)


def compare(zone, change_s):
    """Check both directions around one change, for expressions inside, at the edges of and outside the change."""
    hour, quarters, day = (change_s + offset(zone, change_s - 1)) // HOUR_S % 24, (0, 15, 30, 45), range(24)
    cases = [("*/15 * * * *", 0, quarters, day, False), ("7 30 * * * *", 7, (30,), day, False)]
    cases += [("59 0,15,30,45 0-23 * * *", 59, quarters, day, True)]
    for each in ((hour - 1) % 24, hour, (hour + 1) % 24):
        cases += [(f"{minute} {each} * * *", 0, (minute,), (each,), True) for minute in (0, 45)]
        cases += [(f"7 30 {each} * * *", 7, (30,), (each,), True), (f"*/15 {each} * * *", 0, quarters, (each,), False)]
    for expression, *meaning in cases:
        times, due = CronTimes(expression, zone), oracle(zone, change_s, *meaning)
        near = [each for each in due if abs(each - change_s) <= HOUR_S]
        for time_s in {
            change_s - DAY_S // 2,
            change_s + 1000.5,
            change_s + 2 * HOUR_S,
            change_s - 0.5,
            change_s,
            *near,
        }:
            position = bisect_right(due, time_s)
            assert (times.latest(time_s), times.after(time_s)) == (due[position - 1], due[position]), (
                expression,
                zone,
                time_s,
            )


@pytest.mark.parametrize(
    "zone", ["Europe/Berlin", "Pacific/Chatham", "Australia/Lord_Howe", "America/Havana", "Antarctica/Troll"]
)
@pytest.mark.long
def test_times_around_a_change_match_the_oracle(zone):
    """The zones change by an hour at 02:00, at 02:45, by half an hour, at midnight, and by two hours."""
    changes = list(changes_of(zone, 2031, 2031))
    assert len(changes) == 2
    for change_s in changes:
        compare(zone, change_s)


@pytest.mark.exhaustive
def test_every_kind_of_change_in_every_zone_matches_the_oracle():
    """Changes with the same offsets at the same time of day count as one kind."""
    kinds = {}
    for zone in sorted(zoneinfo.available_timezones()):
        for change_s in changes_of(zone, 2024, 2031):
            kinds.setdefault((offset(zone, change_s - 1), offset(zone, change_s), change_s % DAY_S), (zone, change_s))
    assert len(kinds) > 50
    for zone, change_s in kinds.values():
        compare(zone, change_s)


def test_a_skipped_day_fires_once_when_it_ends():
    """Samoa had no 30 December 2011."""
    [change_s] = [each for each in changes_of("Pacific/Apia", 2011, 2011) if offset("Pacific/Apia", each) > 0]
    times = CronTimes("0 12 30 12 *", "Pacific/Apia")
    assert times.after(change_s - DAY_S) == change_s == times.latest(change_s + DAY_S)


@pytest.mark.long
def test_an_expression_that_matches_only_skipped_times_is_never_due():
    """The search ends."""
    assert CronTimes("* 2 25-31 3 */7", "Europe/Berlin").after(START_MS / 1000) == math.inf


@pytest.mark.parametrize("expression", ["* * * * 1L/2", "* * * * 1#2,3/2,1L/3", None])
def test_an_expression_that_the_parser_trips_over_is_refused(expression):
    """The error is the usual one."""
    with pytest.raises(raftkv.InvalidSettings):
        CronTimes(expression, "UTC")


@cache
def schedules_of(*expressions):
    """Return an application with one task on these schedules."""
    app = raftkv.Tasks("raftkv://127.0.0.1:7001")
    task = app.task(name="report")(lambda: None)
    for expression in expressions:
        app.cron(expression, task)
    return app


class Deployment:
    """Workers that come and go on one state machine."""

    def __init__(self, **options):
        self.driver = Driver(**options)

    def run(self, command):
        """Run a client's command."""
        reply = self.driver.run(list(command.args))
        if isinstance(reply, Failure):
            raise raftkv.ReplyError(f"{reply.code} refused")
        return reply

    def start(self, *expressions, after_s=0):
        """Start a worker after a pause, and return how many tasks it enqueues at once."""
        self.driver.now_ms += after_s * 1000
        app, now_s, enqueued = schedules_of(*expressions), self.driver.now_ms / 1000, []

        def run(command):
            enqueued.append(reply := self.run(command))
            return reply

        scheduler = Scheduler(app.schedules, app.registered.values(), run, now_s)
        assert any(scheduler.step(now_s) > now_s for _ in range(3))
        return enqueued.count(1)

    def rows(self):
        """Return the number of recorded schedules."""
        return len(list(self.driver.store.scan(rows.TASK_SCHEDULES, rows.prefix_end(rows.TASK_SCHEDULES))))


def test_changing_a_schedule_back_does_not_fire_it():
    """Neither of two workers catches up on the time when it was replaced. Later outages are caught up as usual."""
    deployment = Deployment()
    assert deployment.start("*/5 * * * *") == 0
    assert deployment.start("*/5 * * * *", after_s=600) == 1
    assert deployment.start("*/7 * * * *", after_s=10) == 0
    assert deployment.start("*/5 * * * *", after_s=600) == 0
    assert deployment.start("*/5 * * * *") == 0
    assert deployment.start("*/5 * * * *", after_s=600) == 1


def test_a_removed_schedule_is_forgotten_after_an_hour():
    """Until then it catches up, because only some workers may have it. Afterwards it counts as new."""
    deployment = Deployment()
    deployment.start("*/5 * * * *")
    deployment.start(after_s=600)
    assert deployment.start("*/5 * * * *") == 1
    deployment.start(after_s=HOUR_S + 1)
    assert deployment.rows() == 0
    assert deployment.start("*/5 * * * *") == 0


def test_schedules_fire_if_the_declaration_is_refused():
    """So it is for a user without that permission. An outage is logged once."""
    app, now_s, sent = schedules_of("* * * * *"), START_MS / 1000, []
    errors = [raftkv.Unavailable("down"), raftkv.Unavailable("down"), raftkv.ReplyError("NOPERM no permission")]

    def run(command):
        if errors:
            raise errors.pop(0)
        sent.append(command.name)

    scheduler = Scheduler(app.schedules, (), run, now_s)
    with capture_logs() as events:
        for _ in range(3):
            scheduler.step(now_s)
    assert sent == ["RAFTKV.TASK.ENQUEUE"]
    assert [each["event"] for each in events] == ["schedule_delayed", "schedules_not_declared"]


@pytest.mark.parametrize(
    ("nickname", "day", "hour"),
    [
        ("@hourly", 0, 1),
        (" @Daily", 1, 0),
        ("@midnight", 1, 0),
        ("@weekly", 3, 0),
        ("@monthly", 31, 0),
        ("@yearly", 365, 0),
    ],
)
def test_a_nickname_stands_for_its_fields(nickname, day, hour):
    """The epoch began on a Thursday. A cluster has no equivalent of @reboot."""
    assert CronTimes(nickname, "UTC").after(0) == day * DAY_S + hour * HOUR_S
    with pytest.raises(raftkv.InvalidSettings, match="@annually"):
        CronTimes("@reboot", "UTC")
