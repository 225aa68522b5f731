"""`Cluster.run_tasks` and `Cluster.run_tasks_async`. `test_like_a_worker.py` compares their outcomes with a worker's."""

import asyncio
import contextvars
import signal
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

import raftkv
from tests.waiting import DEADLINE_SECONDS

long = pytest.mark.long


@pytest.fixture(params=["blocking", "asyncio"])
def run(request, cluster):
    """Provide each way to run tasks, as a blocking function."""
    if request.param == "blocking":
        return cluster.run_tasks
    return lambda *tasks, **options: asyncio.run(cluster.run_tasks_async(*tasks, **options), debug=True)


@pytest.fixture
def never():
    """An event that is set only after the test, so that an abandoned thread ends."""
    event = threading.Event()
    yield event
    event.set()


def outcomes(attempts):
    return [each.outcome for each in attempts]


def test_a_crash_repeats_outside_effects_but_not_the_commit(cluster, tasks, run):
    mails = []

    @tasks.task
    def charge(job: raftkv.Job) -> None:
        with raftkv.Lock(cluster.client, "till"):
            job.writes.incr("charged")
        mail.enqueue()

    @tasks.task
    async def mail() -> None:
        mails.append("thanks")

    charge.enqueue()
    assert outcomes(run(tasks, crash=True)) == ["crashed", "done"] * 2
    assert (cluster.client.get("charged"), mails) == (b"1", ["thanks"] * 2)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_cancelled_task_is_stopped_and_the_run_goes_on(cluster, tasks, run, never, monkeypatch, is_async):
    monkeypatch.setattr("raftkv.testing.attempts._CHECK_SECONDS", 0.05)

    def plain():
        handle.cancel()
        never.wait()

    async def coroutine():
        handle.cancel()
        await asyncio.Event().wait()

    handle = tasks.task(coroutine if is_async else plain).enqueue()
    tasks.task(name="next")(lambda: None).enqueue()
    assert outcomes(run(tasks, max_seconds=3600)) == ["cancelled", "done"]


def test_a_failure_is_raised_until_a_retry_succeeds(cluster, tasks):
    @tasks.task(retries=3, backoff=60)
    def flaky(job: raftkv.Job) -> None:
        if job.attempt == 2:
            raise raftkv.Retry(1000)
        if job.attempt < 4:
            raise ConnectionError

    flaky.enqueue()
    with pytest.raises(ConnectionError):
        cluster.run_tasks(tasks)
    assert outcomes(cluster.run_tasks(tasks, over=300)) == ["retry"]
    assert outcomes(cluster.run_tasks(tasks, over=3600)) == ["retry", "done"]


@long
@pytest.mark.parametrize("error", [SystemExit, StopIteration])
def test_an_exception_that_a_caller_would_misread_is_wrapped(tasks, run, error):
    @tasks.task
    def fail() -> None:
        raise error

    fail.enqueue()
    with pytest.raises(raftkv.TaskFailed):
        run(tasks)


def test_one_call_serves_the_schedules_and_tasks_of_several_applications(cluster, tasks):
    mail, seen = raftkv.Tasks(cluster.url, queue="mail"), []
    send = mail.task(name="send")(lambda: seen.append(cluster.now().minute))

    @tasks.task
    def report() -> None:
        send.options(delay=600).enqueue()

    tasks.cron("0 * * * *", report)
    cluster.advance(3600 * 1.5 - cluster.now().timestamp() % 3600)
    cluster.run_tasks(tasks, mail, over=601)  # the time that was missed
    seen.clear()
    assert [each.name for each in cluster.run_tasks(tasks, mail, over=timedelta(hours=3))] == ["report", "send"] * 3
    assert seen == [10, 10, 10]


@long
def test_a_schedule_fires_once_for_the_time_that_was_skipped_since_its_definition(cluster, tasks):
    old, new = (tasks.task(name=name)(lambda: None) for name in ("old", "new"))
    tasks.cron("@hourly", old)
    cluster.advance(86_400)
    tasks.cron("@hourly", new)
    assert [each.name for each in cluster.run_tasks(tasks)] == ["old"]
    assert cluster.run_tasks(tasks) == []
    cluster.run_tasks(raftkv.Tasks(cluster.client, queue="other"), over=86_400)
    assert [each.name for each in cluster.run_tasks(tasks)] == ["old", "new"]


@long
def test_tasks_see_the_context_of_the_start_hooks_and_not_the_tests(tasks, run):
    tenant, pool = contextvars.ContextVar("tenant", default=None), contextvars.ContextVar("pool")
    seen = []
    tasks.on_start(lambda: pool.set("open"))

    @tasks.on_start
    async def hook() -> None:
        seen.append((tenant.get(), "open"))

    @tasks.task
    def plain() -> None:
        seen.append((tenant.get(), pool.get()))
        tenant.set("earlier task")

    @tasks.task
    async def coroutine() -> None:
        plain()

    def test():
        tenant.set("test")
        for task in (plain, coroutine, plain):
            task.enqueue()
        run(tasks)
        return tenant.get()

    assert contextvars.copy_context().run(test) == "test"
    assert seen == [(None, "open")] * 4


@long
def test_start_hooks_run_again_only_for_another_loop_or_thread(cluster, tasks):
    loops, databases = [], []
    tasks.on_start(lambda: databases.append(sqlite3.connect(":memory:")))  # it belongs to its thread

    @tasks.on_start
    async def connect() -> None:
        loops.append(asyncio.get_running_loop())

    @tasks.task
    async def query() -> None:
        assert loops[-1] is asyncio.get_running_loop()

    @tasks.task
    def select() -> None:
        databases[-1].execute("select 1")

    def blocking():
        for task in (query, select):
            task.enqueue()
            assert outcomes(cluster.run_tasks(tasks)) == ["done"]

    async def awaiting():
        for task in (query, select):
            task.enqueue()
            assert outcomes(await cluster.run_tasks_async(tasks)) == ["done"]
        assert loops[-1] is asyncio.get_running_loop()

    blocking()
    asyncio.run(awaiting())
    asyncio.run(awaiting())
    with ThreadPoolExecutor(1) as pool:
        pool.submit(blocking).result()
    blocking()
    assert len(loops) == 5


@long
def test_an_asyncio_client_serves_the_tests_loop_and_the_tasks_in_turn(cluster):
    client = raftkv.connect_async(cluster.url)
    tasks = raftkv.aio.Tasks(client)

    @tasks.task
    async def count(job: raftkv.Job) -> int:
        async with raftkv.aio.Lock(client, "count"):
            job.writes.incr("locked")
        return await client.incr("count")

    with asyncio.Runner() as test_loop:
        for expected in (1, 2):
            handle = test_loop.run(count.enqueue())
            cluster.run_tasks(tasks)
            assert test_loop.run(handle.result(0)) == expected
        client.close()


def stuck_tasks(tasks, never, **options):
    @tasks.task(**options)
    def waits(job: raftkv.Job) -> None:
        job.writes.incr("committed")
        with raftkv.Lock(tasks.source, "held"):
            never.wait(DEADLINE_SECONDS)

    @tasks.task(**options)
    async def awaits(job: raftkv.Job) -> None:
        job.writes.incr("committed")
        await asyncio.Event().wait()

    @tasks.task(**options)
    async def blocks_the_loop(job: raftkv.Job) -> None:
        job.writes.incr("committed")
        never.wait(DEADLINE_SECONDS)

    return waits, awaits, blocks_the_loop


@long
def test_a_stuck_attempt_fails_at_its_timeout_and_the_run_goes_on(cluster, tasks, run, never):
    for task in stuck_tasks(tasks, never, timeout=0.2):
        task.enqueue()
    attempts = run(tasks, check=False)
    assert [(each.outcome, type(each.error)) for each in attempts] == [("failed", TimeoutError)] * 3
    assert not cluster.client.exists("committed")
    with raftkv.Lock(cluster.client, "held"):
        pass


@long
def test_a_stuck_task_without_a_timeout_ends_the_run_with_its_name(tasks, run, never):
    for task in stuck_tasks(tasks, never):
        handle = task.enqueue()
        with pytest.raises(raftkv.InvalidRequest, match=task.name):
            run(tasks, check=False, max_seconds=0.2)
        assert handle.info().state == "queued"
        handle.cancel()


@long
def test_a_stuck_start_hook_ends_the_run_with_its_name(tasks, run, never):
    @tasks.on_start
    def open_pool() -> None:
        never.wait(DEADLINE_SECONDS)

    with pytest.raises(raftkv.InvalidRequest, match="open_pool"):
        run(tasks, max_seconds=0.2)


@long
def test_a_soft_timeout_fails_a_function_in_any_thread(tasks, run, never):
    tasks.task(name="slow", soft_timeout=0.05)(lambda: never.wait(0.3)).enqueue()
    assert [type(each.error) for each in run(tasks, check=False)] == [raftkv.SoftTimeout]


@long
@pytest.mark.parametrize("delay", [0, 1])
def test_an_endless_chain_ends_the_run_with_its_name(tasks, run, delay):
    @tasks.task
    def again() -> None:
        again.options(delay=delay).enqueue()

    again.enqueue()
    with pytest.raises(raftkv.InvalidRequest, match="again"):
        run(tasks, over=3600, max_attempts=10)


@long
@pytest.mark.parametrize("timeout", [None, 0.1, 600])
def test_a_wait_for_another_task_names_run_tasks_as_the_cause(cluster, tasks, timeout):
    child = tasks.task(name="child")(lambda: None)

    @tasks.task
    def parent() -> None:
        try:
            child.options(immediate=True).enqueue().result(timeout)
        except TimeoutError:
            pytest.fail("a worker would have run the child in time")

    parent.enqueue()
    with pytest.raises(raftkv.TaskFailed, match="run_tasks"):
        cluster.run_tasks(tasks)


@long
def test_so_does_a_wait_in_a_thread_that_the_task_has_started(cluster, tasks):
    child = tasks.task(name="child")(lambda: None)

    @tasks.task
    def parent() -> None:
        with ThreadPoolExecutor(1) as pool:
            pool.submit(child.options(immediate=True).enqueue().result, 0.1).result()

    parent.enqueue()
    with pytest.raises(raftkv.TaskFailed, match="run_tasks"):
        cluster.run_tasks(tasks)


@long
def test_tasks_use_the_database_of_their_client(cluster):
    with raftkv.connect(cluster.url, db=3) as client:
        tasks = raftkv.Tasks(client)

        @tasks.task
        def again(job: raftkv.Job) -> None:
            job.writes.incr("runs")
            again.options(delay=1000).enqueue()

        again.enqueue()
        cluster.run_tasks(tasks, over=3500)
        assert (client.get("runs"), cluster.client.get("runs")) == (b"4", None)


@long
def test_a_wait_for_a_lock_of_the_test_names_the_lock(cluster, tasks):
    tasks.task(name="wait")(lambda: raftkv.Lock(cluster.client, "report").acquire()).enqueue()
    with raftkv.Lock(cluster.client, "report"), pytest.raises(raftkv.TaskFailed, match="report"):
        cluster.run_tasks(tasks)


@long
@pytest.mark.parametrize("is_coroutine", [False, True])
def test_one_ctrl_c_ends_the_run_and_gives_the_task_back(tasks, run, never, is_coroutine):
    def plain() -> None:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        never.wait(DEADLINE_SECONDS)

    async def coroutine() -> None:
        asyncio.get_running_loop().call_later(0.01, signal.raise_signal, signal.SIGINT)
        await asyncio.Event().wait()

    handle = tasks.task(coroutine if is_coroutine else plain).enqueue()
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    try:
        with pytest.raises(KeyboardInterrupt):
            run(tasks)
    finally:
        signal.signal(signal.SIGINT, previous)
    assert (handle.info().state, handle.info().attempts) == ("queued", 0)
    handle.cancel()
    assert run(tasks) == []


@long
def test_a_task_that_is_cancelled_meanwhile_commits_nothing(cluster, tasks):
    @tasks.task
    def cancel(job: raftkv.Job) -> None:
        job.writes.incr("committed")
        tasks.get(job.id).cancel()

    cancel.enqueue()
    assert outcomes(cluster.run_tasks(tasks)) == ["cancelled"]
    assert not cluster.client.exists("committed")


@long
def test_a_commit_waits_out_the_death_of_the_leader(raftkv_cluster):
    tasks = raftkv.Tasks(raftkv_cluster.client.within(DEADLINE_SECONDS))

    @tasks.task
    def kill(job: raftkv.Job) -> None:
        job.writes.incr("committed")
        raftkv_cluster.kill(raftkv_cluster.leader)

    kill.enqueue()
    assert outcomes(raftkv_cluster.run_tasks(tasks, over=60)) == ["done"]
    assert tasks.source.get("committed") == b"1"


@long
def test_an_outage_before_the_commit_ends_the_run_with_the_tasks_name(cluster, tasks):
    tasks.task(name="outage")(lambda: cluster.kill(*cluster.nodes)).enqueue()
    with pytest.raises(raftkv.Unavailable, match=r"(?s)timed out after.*the task outage"):
        cluster.run_tasks(tasks, max_seconds=4)


@long
def test_to_thread_gives_results_and_errors_and_leaves_no_thread(cluster, tasks, run):
    threads, both = set(), threading.Barrier(2, timeout=DEADLINE_SECONDS)

    def meet():
        threads.add(threading.current_thread())
        return both.wait()

    @tasks.task
    async def use_threads() -> None:
        for _ in range(2):
            assert set(await asyncio.gather(asyncio.to_thread(meet), asyncio.to_thread(meet))) == {0, 1}
        await asyncio.to_thread(int, "text")

    use_threads.enqueue()
    assert [type(each.error) for each in run(tasks, check=False)] == [ValueError]
    cluster.close()
    assert [each.is_alive() for each in threads] == [False, False]


@long
def test_a_chain_of_delays_fits_into_their_sum_with_a_margin(cluster, tasks):
    @tasks.task
    def hourly() -> None:
        hourly.options(delay=3600).enqueue()

    hourly.options(delay=3600).enqueue()
    assert len(cluster.run_tasks(tasks, over=timedelta(days=1, minutes=5))) == 24


@long
def test_only_the_queues_of_a_worker_are_served(cluster, tasks):
    task = tasks.task(name="task")(lambda: None)
    task.options(queue="unnamed").enqueue()
    assert cluster.run_tasks(tasks) == []
    assert outcomes(cluster.run_tasks(tasks, queues=["unnamed"])) == ["done"]


@long
def test_a_wrong_call_is_refused(cluster, tasks):
    for arguments in ((), ([tasks],), (tasks, 60)):
        with pytest.raises(raftkv.InvalidSettings):
            cluster.run_tasks(*arguments)
    for options in ({"over": -1}, {"max_attempts": 0}, {"max_seconds": None}, {"queues": [""]}):
        with pytest.raises(raftkv.InvalidSettings):
            cluster.run_tasks(tasks, **options)

    async def inside_a_loop():
        cluster.run_tasks(tasks)

    with pytest.raises(raftkv.InvalidRequest, match="run_tasks_async"):
        asyncio.run(inside_a_loop())
    tasks.task(name="nested")(lambda: cluster.run_tasks(tasks)).enqueue()
    with pytest.raises(raftkv.InvalidRequest, match="already running"):
        cluster.run_tasks(tasks)


@long
@pytest.mark.parametrize(("new", "expected"), [({"limit": 1, "per": 60}, 1), ({"limit": 4, "per": 60}, 4), ({}, 2)])
def test_the_workers_limit_holds_for_waiting_calls_that_have_none_of_their_own(cluster, tasks, new, expected):
    old = tasks.task(name="call", limit=2, per=3600)(lambda: None)
    cluster.run_tasks(tasks)
    for _ in range(5):
        old.options(limit_key="paid").enqueue()
        old.options(limit=3).enqueue()
    release = raftkv.Tasks(cluster.client)
    release.task(name="call", **new)(lambda: None)
    assert len(cluster.run_tasks(release)) == expected + 3
