"""`Tasks.schedule` and `Tasks.unschedule`."""

import asyncio

import pytest

import raftkv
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


def test_a_schedule_that_is_replaced_while_it_fires_commits_nothing(cluster):
    tasks, report, calls = application(cluster.client)

    @tasks.around_attempt
    def replace(job):
        yield
        if job.name == SCHEDULE:
            tasks.schedule("a", "15 * * * *", report, args=["bob"])

    tasks.schedule("a", "0 * * * *", report, args=["ada"])
    cluster.run_tasks(tasks, over=HOUR)
    assert calls == [("bob", 15)]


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
