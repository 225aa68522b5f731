"""Defining and enqueueing tasks, and the times of schedules. No worker runs."""

import asyncio
import contextvars
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest

import raftkv
from raftkv.tasks.attempt import COMPLETE, FAIL, Attempt
from raftkv.tasks.execution import Executor
from raftkv.tasks.pool import Pool
from raftkv.tasks.signature import Signature
from raftkv.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster):
    return raftkv.Tasks(cluster.url)


def resize(job: raftkv.Job, photo: str, size: int = 1) -> int:
    return size


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ((), "missing a required argument: 'photo'"),
        ((1,), "'photo' is invalid: Expected `str`, got `int`"),
        ((object(),), "'photo' is invalid"),
        (("a", 1 << 70), "'size' is invalid"),
        (("a" * (1 << 20),), "the limit is 1048576"),
    ],
    ids=range(5),
)
def test_arguments_are_checked_at_enqueue(tasks, args, message):
    """The error names the parameter."""
    with pytest.raises(raftkv.InvalidArguments, match=message):
        tasks.task(resize).enqueue(*args)


def test_every_kind_of_parameter_arrives():
    """Defaults are applied by the receiver."""

    def function(a: bytes, /, b: int = 5, *more: set[int], c=None, **rest: datetime): ...

    signature, now = Signature("f", function), datetime.now(UTC)
    payload = signature.encode_arguments((b"\xff", 1, {2}), {"d": now})
    assert signature.decode_arguments(payload) == ((b"\xff", 1, {2}), {"c": None, "d": now})
    assert signature.decode_arguments(signature.encode_arguments((b"",), {})) == ((b"", 5), {"c": None})


@pytest.mark.parametrize(
    "options",
    [
        {"priority": 101},
        {"retries": -1},
        {"delay": float("nan")},
        {"timeout": 0},
        {"id": ""},
        {"at": datetime.now(UTC).replace(tzinfo=None)},
        {"transaction": "t"},
        {"countdown": 1},
    ],
    ids=lambda options: next(iter(options)),
)
def test_an_invalid_option_is_named(tasks, options):
    """Before anything is sent."""
    with pytest.raises(raftkv.InvalidSettings, match=next(iter(options))):
        tasks.task(resize).options(**options)


def test_an_id_is_enqueued_once(tasks):
    """The second call gets a handle on the first task."""
    task = tasks.task(resize).options(id="once", delay=timedelta(hours=1))
    assert [task.enqueue(photo).created for photo in "ab"] == [True, False]
    info = tasks.get("once").info()
    assert (info.state, info.arguments, info.due - info.created) == ("scheduled", {"photo": "a"}, timedelta(hours=1))
    with pytest.raises(TimeoutError, match="is a worker running"):
        tasks.get("once").result(timeout=0.01)


def test_a_task_is_enqueued_with_its_transaction(tasks, cluster):
    """Not before that, and not through a transaction that has ended."""
    task = tasks.task(resize)
    with cluster.client.transaction() as transaction:
        handle = task.options(transaction=transaction).enqueue("a")
        with pytest.raises(raftkv.UnknownTask):
            handle.info()
    assert handle.info().state == "queued"
    with pytest.raises(raftkv.InvalidRequest):
        task.options(transaction=transaction).enqueue("too late")


def test_a_write_that_nothing_would_send_is_refused(cluster, tasks):
    client, task = cluster.client, tasks.task(resize)

    async def in_asyncio():
        async with raftkv.connect_async(cluster.url) as other, other.pipeline() as pipeline:
            pipeline.set("unsent", 1)

    with pytest.raises(raftkv.InvalidRequest, match="execute"), client.pipeline() as pipeline:
        task.options(transaction=pipeline).enqueue("a")
    with pytest.raises(raftkv.InvalidRequest, match="execute"):
        asyncio.run(in_asyncio())
    with pytest.raises(raftkv.InvalidRequest, match="has not begun"):
        client.transaction().set("unsent", 1)
    with pytest.raises(raftkv.InvalidRequest):
        raftkv.ReplicatedDict(client, "unsent").using(client.pipeline())
    with pytest.raises(raftkv.InvalidSettings):
        raftkv.Lock(client.pipeline(), "unsent")


def test_an_unsent_command_that_is_given_by_name_is_refused_unless_it_only_reads(cluster):
    with raftkv.connect(cluster.url) as client:
        with client.pipeline() as pipeline:
            pipeline.add("GET", "unsent").add("object", "encoding", "unsent")
        for name in ("INCR", "NO.SUCH.COMMAND"):
            with pytest.raises(raftkv.InvalidRequest, match=name), client.pipeline() as pipeline:
                pipeline.add(name, "unsent")


def test_a_read_may_be_queued_before_the_block_of_its_transaction(cluster):
    transaction = cluster.client.transaction().exists("early")
    with pytest.raises(raftkv.InvalidRequest, match="has not begun"):
        transaction.set("early", 1)
    with transaction:
        transaction.incr("early")
    assert transaction.results == [0, 1]


def test_a_pipeline_may_discard_reads_and_the_writes_of_a_failed_block(cluster):
    with cluster.client.pipeline() as pipeline:
        pipeline.set("unsent", 1).take()
        pipeline.get("unsent")
    with pytest.raises(KeyError), pipeline.set("unsent", 1):
        raise KeyError
    assert (pipeline.execute(), cluster.client.exists("unsent")) == ([], 0)


def test_a_search_for_a_state_that_no_task_has_ends_early(tasks, monkeypatch):
    monkeypatch.setattr("raftkv.kv.commands.tasks.MAX_PAGE", 2)
    task = tasks.task(resize)
    handles = [task.options(id=f"search-{number}").enqueue("a") for number in range(6)]
    with mock.patch.object(tasks, "_page", wraps=tasks._page) as page:
        assert (tasks.list(state="failed", limit=1), page.call_count) == ([], 1)
    handles[-1].cancel()
    assert [each.id for each in tasks.list(state="cancelled", name="resize", limit=1)] == ["search-5"]


def test_the_asyncio_form(cluster):
    """It has the same methods, awaited."""
    tasks = raftkv.aio.Tasks(cluster.url, queue="async")
    task = tasks.task(resize)

    async def use():
        handle = await task.enqueue("a")
        assert [each.id for each in await tasks.list(queue="async")] == [handle.id]
        waiting = asyncio.create_task(handle.result(timeout=30))
        assert await tasks.get(handle.id).cancel()
        with pytest.raises(raftkv.TaskCancelled):
            await waiting

    asyncio.run(use())


@pytest.mark.parametrize(
    ("expression", "zone", "message"),
    [("61 * * * *", "UTC", "Bad minute"), ("* * * * *", "Berlin", "no time zone"), ("daily", "UTC", "is invalid")],
)
def test_an_invalid_schedule_is_refused(tasks, expression, zone, message):
    """When it is defined."""
    with pytest.raises(raftkv.InvalidSettings, match=message):
        tasks.cron(expression, tasks.task(resize), zone=zone, args=["a"])


@pytest.mark.parametrize(
    ("expression", "day", "expected"),
    [
        ("30 2 * * *", "2026-03-29", ["01:00"]),  # 02:30 is skipped, so it fires at 03:00
        ("30 2 * * *", "2026-10-25", ["00:30"]),  # 02:30 comes twice
        ("30 * * * *", "2026-10-25", ["00:30", "01:30", "02:30"]),
    ],
)
def test_workers_agree_on_the_times_around_a_clock_change(tasks, expression, day, expected):
    """Whenever a worker starts, it computes the same times, here in UTC."""
    tasks.cron(expression, tasks.task(resize), zone="Europe/Berlin", args=["a"])
    [schedule], midnight = tasks.schedules, datetime.fromisoformat(f"{day}T00:00Z").timestamp()
    starts = [midnight + 300 * step + 0.5 for step in range(-1, 38)]
    for find in (schedule.after, schedule.latest):
        times = sorted({each for each in map(find, starts) if midnight <= each <= midnight + 3 * 3600})
        assert [f"{datetime.fromtimestamp(each, UTC):%H:%M}" for each in times] == expected


@pytest.mark.parametrize("fails", [False, True])
def test_work_that_outlives_its_attempt_cannot_lose_a_task_or_a_write(tasks, fails):
    """A coroutine that a task leaves behind gets an error, not a handle on a task that will never run."""
    follow_up, left = tasks.task(resize), []

    @tasks.task
    def leave(job: raftkv.Job) -> None:
        left.extend((job, contextvars.copy_context()))
        assert not fails

    attempt = Attempt(b"id", 1, b"default", b"leave", b"\x80", 1, 0)
    request, _ = Executor(tasks, None).run(attempt)
    assert request[0] == (FAIL if fails else COMPLETE)
    job, context = left
    with pytest.raises(raftkv.InvalidRequest, match="already ended"):
        job.writes.incr("late")
    with pytest.raises(raftkv.InvalidRequest, match=r"already ended.*immediate=True"):
        context.run(follow_up.enqueue, "a.jpg")
    assert context.run(follow_up.options(immediate=True).enqueue, "a.jpg").cancel()


def test_a_worker_logs_to_its_own_logger(caplog):
    """Programs configure it by that name."""
    pool = Pool("sample:tasks", 1, None, None)
    pool.has_started = True
    with caplog.at_level("ERROR", "raftkv.worker"), mock.patch("structlog.is_configured", return_value=False):
        pool.start_failed("no memory")
    assert [record.name for record in caplog.records] == ["raftkv.worker"]
