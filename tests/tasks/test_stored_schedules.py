"""`Tasks.schedule` and `Tasks.unschedule`."""

import asyncio
import math
import zoneinfo
from datetime import UTC, datetime
from importlib.resources import files
from types import SimpleNamespace

import msgspec
import pytest

import raftkv
from raftkv.tasks import stored_schedules
from raftkv.tasks.attempt import Attempt
from raftkv.tasks.zones import newest_zone
from raftkv.testing import Cluster

pytestmark = pytest.mark.long

HOUR = 3600
SCHEDULE = "raftkv.schedule"


@pytest.fixture
def cluster():
    """A cluster whose time is half past an hour."""
    with Cluster(1) as cluster:
        cluster.advance((HOUR / 2 - cluster.now().timestamp()) % HOUR)
        yield cluster


def application(source, kind=raftkv.Tasks, queue="default"):
    """Return an application, its task, and the user and the minute of each call."""
    tasks, calls = kind(source, queue=queue), []

    @tasks.task
    def report(job: raftkv.Job, user: str) -> None:
        calls.append((user, job.now.minute))

    return tasks, report, calls


def test_each_time_fires_once_and_missed_times_fire_one_call(cluster):
    """Repeating `schedule` keeps the time that is due."""
    tasks, report, calls = application(cluster.client)
    tasks.schedule("a", "@hourly", report, args=["ada"])
    ran = cluster.run_tasks(tasks, over=2 * HOUR, crash=True)
    assert [each.name for each in ran if each.outcome == "done"] == [SCHEDULE, "report"] * 2
    calls.clear()
    cluster.advance(3 * HOUR)
    tasks.schedule("a", "0 * * * *", report, args=["ada"])
    cluster.run_tasks(tasks, over=HOUR)
    assert calls == [("ada", 30), ("ada", 0)]


def test_an_asyncio_program_replaces_and_removes_a_schedule(cluster):
    async def program():
        tasks, report, calls = application(cluster.url, raftkv.aio.Tasks)
        await tasks.schedule("a", "0 * * * *", report, args=["ada"])
        await tasks.schedule("a", "0 * * * *", report, kwargs={"user": "bob"}, zone="Asia/Kathmandu")
        await tasks.schedule(
            "a", "0 * * * *", report.options(priority=7), kwargs={"user": "bob"}, zone="Asia/Kathmandu"
        )
        await cluster.run_tasks_async(tasks, over=HOUR)
        assert [each.priority for each in await tasks.list(name="report")] == [7]
        assert [await tasks.unschedule("a") for _ in range(2)] == [True, False]
        await cluster.run_tasks_async(tasks, over=HOUR)
        return calls

    assert asyncio.run(program()) == [("bob", 15)]


def test_a_schedule_that_is_replaced_while_it_fires_commits_nothing(cluster, monkeypatch):
    tasks, report, calls = application(cluster.client)
    fire = stored_schedules.fire

    def replace_and_fire(*arguments):
        tasks.schedule("a", "15 * * * *", report, args=["bob"])
        return fire(*arguments)

    monkeypatch.setattr(stored_schedules, "fire", replace_and_fire)
    tasks.schedule("a", "0 * * * *", report, args=["ada"])
    cluster.run_tasks(tasks, over=HOUR)
    assert calls == [("bob", 15)]


def test_a_due_time_survives_a_change_of_the_options(cluster):
    tasks, report, calls = application(cluster.client)
    tasks.schedule("a", "@hourly", report, args=["ada"])
    cluster.advance(HOUR)
    tasks.schedule("a", "@hourly", report.options(retries=3), args=["ada"])
    cluster.run_tasks(tasks)
    assert (calls, [each.retries for each in tasks.list(name="report")]) == ([("ada", 30)], [3])


def next_time(expression, due, now_s, running_s=math.inf, zone="UTC", wall=0):
    """The time for which a schedule is stored again once it has fired `due`."""
    stored = stored_schedules._Stored(stored_schedules.Definition(expression, zone, "q", "f", b"", [], "", wall), due)
    attempt = Attempt(b"id", 1, b"q", SCHEDULE.encode(), msgspec.msgpack.encode(stored), 1, 0)
    client = SimpleNamespace(now=lambda: datetime.fromtimestamp(now_s, UTC))
    return int(stored_schedules.fire(attempt, client, running_s)[-1]) // 1000


@pytest.mark.parametrize(("late_s", "running_s", "expected"), [(25, 999, 10), (25, 12, 20), (25, 1, 30), (65, 999, 70)])
def test_only_the_times_that_no_worker_could_fire_are_skipped(late_s, running_s, expected):
    assert next_time("*/10 * * * * *", HOUR, HOUR + late_s, running_s) == HOUR + expected


@pytest.mark.parametrize("wall", [0, 9 * HOUR], ids=["stored by 2.0.0", "with its wall time"])
def test_a_time_fires_once_although_other_zone_data_put_it_an_hour_earlier(wall):
    assert next_time("0 9 * * *", 16 * HOUR, 16 * HOUR, zone="Etc/GMT+8", wall=wall) == (24 + 17) * HOUR


@pytest.mark.parametrize(("release", "hours"), [("2025b", 1), ("unknown", 1), ("2999a", 9)])
def test_the_systems_zone_files_count_only_if_they_are_newer(tmp_path, release, hours):
    (tmp_path / "Europe").mkdir()
    (tmp_path / "Europe/Vaduz").write_bytes(files("tzdata").joinpath("zoneinfo/Asia/Tokyo").read_bytes())
    (tmp_path / "tzdata.zi").write_text(f"# version {release}\n")
    previous = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([tmp_path])
    try:
        assert newest_zone.__wrapped__("Europe/Vaduz").utcoffset(datetime(2020, 1, 1)).seconds == hours * HOUR
    finally:
        zoneinfo.reset_tzpath(previous)
        zoneinfo.ZoneInfo.clear_cache(only_keys=["Europe/Vaduz"])


def test_purge_skips_schedules_and_a_cancelled_one_can_be_made_again(cluster):
    tasks, report, _ = application(cluster.client)
    tasks.schedule("a", "@daily", report, args=["ada"])
    [stored] = tasks.list(name=SCHEDULE)
    tasks.get(stored.id).cancel()
    tasks.schedule("a", "@daily", report, args=["ada"])
    assert (tasks.purge("scheduled"), tasks.purge("scheduled", name=SCHEDULE)) == (0, 1)


def test_applications_have_their_own_names(cluster):
    for queue, name in (("a", "b:c"), ("a:b", "c"), ("a", "c")):
        tasks, report, _ = application(cluster.client, queue=queue)
        tasks.schedule(name, "@daily", report, args=["ada"])
    assert len(tasks.list(name=SCHEDULE)) == 3
    for name, task in (("", report), ("x" * 200, report), ("a", report.options(after=[])), ("a", print)):
        with pytest.raises(raftkv.InvalidSettings):
            tasks.schedule(name, "@daily", task, args=["ada"])


def test_a_user_who_has_only_the_queue_makes_and_removes_a_schedule(cluster):
    cluster.client.execute("ACL", "SETUSER", "shop", "on", ">a-long-password", "+@all", "~default")
    with raftkv.connect(cluster.url, username="shop", password="a-long-password") as client:
        tasks, report, _ = application(client)
        for expression in ("@daily", "@hourly"):
            tasks.schedule("a", expression, report, args=["ada"])
        worker, _, calls = application(cluster.client)
        cluster.run_tasks(worker, over=HOUR)
        assert (calls, tasks.unschedule("a")) == ([("ada", 0)], True)


def test_a_restricted_user_may_remove_a_missing_schedule_but_no_foreign_one(cluster):
    cluster.client.execute("ACL", "SETUSER", "shop", "on", ">a-long-password", "+@all", "~shop:*")
    owner, report, _ = application(cluster.client, queue="shop:é")
    owner.schedule("foreign", "@daily", report.options(queue="secret"), args=["ada"])
    with raftkv.connect(cluster.url, username="shop", password="a-long-password") as client:
        assert raftkv.Tasks(client, queue="shop:é").unschedule("missing") is False
        for queue, name in [("shop:é", "foreign"), ("other", "missing")]:
            with pytest.raises(raftkv.ReplyError, match="NOPERM"):
                raftkv.Tasks(client, queue=queue).unschedule(name)
    assert owner.unschedule("foreign")
