"""`Tasks.worker`, which runs tasks in the application's process."""

import asyncio
import contextvars
import gc
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS, wait_until

long = pytest.mark.long


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def quick_polls(monkeypatch):
    monkeypatch.setattr("raftkv.tasks.worker.POLL_S", 0.05)


@pytest.fixture
def tasks(cluster, request):
    return raftkv.Tasks(cluster.client, queue=request.node.name)


@pytest.fixture
def never():
    """An event that is set only after the test, so that an abandoned thread ends."""
    event = threading.Event()
    yield event
    event.set()


def holders(cluster, name):
    return cluster.client.execute("RAFTKV.LOCK.HOLDERS", name)[2]


def test_tasks_commit_in_the_context_of_the_block_and_its_start_hooks(cluster, tasks):
    tenant, pool = contextvars.ContextVar("tenant"), contextvars.ContextVar("pool")
    tasks.on_start(lambda: pool.set("open"))

    @tasks.task
    def plain(job: raftkv.Job) -> str:
        job.writes.incr(tasks.queue)
        return coroutine.enqueue().id

    @tasks.task
    async def coroutine() -> list[str]:
        return [tenant.get(), pool.get()]

    tenant.set("shop")
    before = set(threading.enumerate())
    with tasks.worker():
        assert tasks.get(plain.enqueue().result(DEADLINE_SECONDS)).result(DEADLINE_SECONDS) == ["shop", "open"]
    assert cluster.client.get(tasks.queue) == b"1"
    wait_until(
        "its threads have ended",
        lambda: all(each.name == "raftkv-leases" for each in set(threading.enumerate()) - before),
    )


@long
def test_concurrent_tasks_keep_their_own_locks_and_not_the_applications(cluster):
    async def program(client):
        tasks, running, resume = raftkv.aio.Tasks(client, queue="locks"), asyncio.Event(), asyncio.Event()

        @tasks.task
        async def deposit(job: raftkv.Job) -> None:
            async with raftkv.aio.Lock(client, "account"):
                job.writes.set("balance", int(await client.get("balance") or 0) + 1)

        @tasks.task
        async def slow(job: raftkv.Job) -> None:
            running.set()
            await resume.wait()
            job.writes.incr("slow")
            running.set()
            await asyncio.Event().wait()

        async with client, tasks.worker(drain=0):
            await slow.enqueue()
            await running.wait()
            async with raftkv.aio.Lock(client, "request"):
                running.clear()
                resume.set()
                await running.wait()
            assert holders(cluster, "request") == []
            for handle in [await deposit.enqueue() for _ in range(10)]:
                await handle.result(DEADLINE_SECONDS)

    asyncio.run(program(raftkv.connect_async(cluster.url)))
    assert (cluster.client.get("balance"), holders(cluster, "account")) == (b"10", [])


@long
def test_a_thread_without_the_tasks_context_cannot_write_under_a_lock(cluster, tasks):
    @tasks.task
    def threaded(job: raftkv.Job, has_context: bool) -> None:
        def write():
            with raftkv.Lock(cluster.client, "threaded"):
                job.writes.incr("threaded")

        with ThreadPoolExecutor(1) as pool:
            pool.submit(job.writes.incr, "threaded").result()
            pool.submit((contextvars.copy_context() if has_context else contextvars.Context()).run, write).result()

    with tasks.worker():
        threaded.enqueue(True).result(DEADLINE_SECONDS)
        with pytest.raises(raftkv.TaskFailed, match="context"):
            threaded.enqueue(False).result(DEADLINE_SECONDS)
    assert cluster.client.get("threaded") == b"2"


@long
@pytest.mark.parametrize("is_coroutine", [False, True])
@pytest.mark.parametrize(
    ("cause", "state"), [("timeout", "failed"), ("cancel", "cancelled"), ("lease", "done"), ("drain", "queued")]
)
def test_a_stopped_attempt_commits_nothing_and_frees_its_slot_and_kept_lock(
    cluster, tasks, never, is_coroutine, cause, state
):
    running, ended = threading.Event(), threading.Event()

    def begin(job):
        if running.is_set():
            return False
        with raftkv.Lock(cluster.client, tasks.queue):
            job.writes.incr(tasks.queue)
        running.set()
        return True

    def plain(job: raftkv.Job) -> None:
        if begin(job):
            never.wait()
            ended.set()

    async def coroutine(job: raftkv.Job) -> None:
        if begin(job):
            try:
                await asyncio.Event().wait()
            finally:
                ended.set()

    handle = tasks.task(timeout=0.3 if cause == "timeout" else None)(coroutine if is_coroutine else plain).enqueue()
    following = tasks.task(name="following")(lambda: None)
    with tasks.worker(concurrency=1, drain=0, lease=3600):
        assert running.wait(DEADLINE_SECONDS)
        if cause == "cancel":
            handle.cancel()
        elif cause == "lease":
            cluster.end_lease(cluster.client.execute("RAFTKV.TASK.SHOW", handle.id)[b"lease"])
        if cause != "drain":
            following.enqueue().result(DEADLINE_SECONDS)
            wait_until("the lock is free", lambda: not holders(cluster, tasks.queue))
    assert (ended.is_set(), holders(cluster, tasks.queue)) == (is_coroutine, [])
    never.set()
    assert ended.wait(DEADLINE_SECONDS)
    assert (handle.info().state, cluster.client.get(tasks.queue)) == (state, None)
    if cause == "timeout":
        assert handle.info().error == "TimeoutError: the attempt was abandoned after its timeout of 0.3 s"


@long
def test_the_end_of_the_block_waits_for_a_running_task(tasks, monkeypatch):
    running, draining = threading.Event(), threading.Event()
    monkeypatch.setattr(
        "raftkv.tasks.worker._events.info", lambda event, **_: event == "worker_draining" and draining.set()
    )
    handle = tasks.task(name="f")(lambda: running.set() or draining.wait(DEADLINE_SECONDS)).enqueue()
    with tasks.worker(drain=3600):
        assert running.wait(DEADLINE_SECONDS)
    assert handle.result(0) is True


@long
def test_a_cancelled_coroutine_or_exit_uses_no_retry(cluster):
    async def program():
        tasks, started = raftkv.aio.Tasks(cluster.url, queue="cancelled"), asyncio.Queue()

        @tasks.task
        async def wait() -> None:
            started.put_nowait(asyncio.current_task())
            await asyncio.Event().wait()

        handle = await wait.enqueue()
        with pytest.raises(TimeoutError):  # noqa: PT012
            async with asyncio.timeout(None) as timeout, tasks.worker(drain=3600):
                (await started.get()).cancel()
                await started.get()
                timeout.reschedule(0)
        return await handle.info()

    info = asyncio.run(program())
    assert (info.state, info.crashes, info.failures) == ("queued", 1, 0)


class ExitOnce:
    def __call__(self, number, frame):
        signal.signal(number, signal.SIG_IGN)
        sys.exit()


@long
@pytest.mark.parametrize(
    ("handler", "kind"),
    [
        (lambda *_: sys.exit(), SystemExit),
        (partial(lambda code, *_: sys.exit(code), 3), SystemExit),
        (ExitOnce(), SystemExit),
        (signal.default_int_handler, KeyboardInterrupt),
    ],
    ids=["function", "partial", "object that removes itself", "Ctrl-C"],
)
def test_a_signal_handlers_exit_in_a_coroutine_ends_the_program_and_uses_no_retry(
    cluster, tasks, handler, kind, caplog, request
):
    async def program():
        own = raftkv.aio.Tasks(cluster.url, queue=tasks.queue)

        @own.task(name=tasks.queue)
        async def interrupted() -> None:
            if signals:
                signal.raise_signal(signals.pop())
            await asyncio.Event().wait()

        async with own.worker(drain=0):
            await (await interrupted.enqueue()).result(DEADLINE_SECONDS)

    signals = [signal.SIGUSR1]
    request.addfinalizer(partial(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, handler)))
    with pytest.raises(kind):
        asyncio.run(program())
    gc.collect()
    assert [(info.state, info.failures) for info in tasks.list(name=tasks.queue)] == [("queued", 0)]
    assert "never retrieved" not in caplog.text


def test_a_tasks_own_exit_does_not_end_the_application(cluster, tasks):
    async def program():
        own = raftkv.aio.Tasks(cluster.url, queue=tasks.queue)

        @own.task(name=tasks.queue)
        async def leave() -> None:
            sys.exit(2)

        async with own.worker():
            with pytest.raises(raftkv.TaskFailed, match="SystemExit: 2"):
                await (await leave.enqueue()).result(DEADLINE_SECONDS)

    asyncio.run(program())


def test_an_exit_on_the_workers_own_loop_only_fails_the_attempt(tasks):
    @tasks.task
    async def leave() -> None:
        raise SystemExit(3)

    with tasks.worker(), pytest.raises(raftkv.TaskFailed, match="SystemExit: 3"):
        leave.enqueue().result(DEADLINE_SECONDS)


@long
def test_a_read_only_node_refuses_the_worker(tmp_path):
    raftkv.Node(tmp_path, client=None).start().close()
    node = raftkv.Node(tmp_path, read_only=True)
    with node, pytest.raises(raftkv.ReplyError, match="read-only"), raftkv.Tasks(node).worker():
        pytest.fail("it has started")


@long
def test_both_kinds_of_schedule_fire_while_all_slots_are_busy(tasks, never):
    running = threading.Event()
    tasks.task(name="busy")(lambda: running.set() or never.wait()).enqueue()
    by_cron, by_schedule = (tasks.task(name=name)(lambda: None) for name in ("by_cron", "by_schedule"))
    with tasks.worker(concurrency=1, drain=0):
        assert running.wait(DEADLINE_SECONDS)
        tasks.cron("* * * * * *", by_cron)
        tasks.schedule("each second", "* * * * * *", by_schedule)
        wait_until(
            "both have fired twice", lambda: all(tasks.list(name=name)[1:] for name in ("by_cron", "by_schedule"))
        )


@long
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_that_leaves_the_block_stops_nothing(tasks):
    task, pid = tasks.task(name="f")(lambda: 1), None
    try:
        with tasks.worker():
            if pid := os.fork():
                assert os.waitpid(pid, 0)[1] == 0
                assert task.enqueue().result(DEADLINE_SECONDS) == 1
    finally:
        if pid == 0:
            os._exit(0)


@long
def test_a_worker_whose_node_stops_raises_at_the_end_of_its_block(failures):
    with raftkv.Node(None, client=None) as node, pytest.raises(raftkv.Unavailable), raftkv.Tasks(node).worker():  # noqa: PT012
        node.close()
        wait_until("the failure is logged", lambda: failures)


@pytest.fixture
def failures(monkeypatch):
    """The errors that the blocks of workers log."""
    logged = []
    monkeypatch.setattr("raftkv.tasks.in_process._events.error", lambda event, **_: logged.append(event))
    return logged


def is_worker_running():
    return any(each.name == "raftkv-worker" for each in threading.enumerate())


def test_only_a_block_that_is_dropped_while_it_is_open_is_logged(tasks, failures):
    tasks.worker()
    with tasks.worker():
        pass
    assert failures == []
    tasks.worker().__enter__()
    assert failures == ["worker_failed"]
    wait_until("the worker has stopped", lambda: not is_worker_running())


def test_a_dropped_asyncio_block_is_logged_and_stops_its_worker(cluster, failures):
    async def program():
        async with raftkv.connect_async(cluster.url) as client:
            tasks = raftkv.aio.Tasks(client, queue="dropped")
            async with tasks.worker():
                pass
            assert failures == []
            await tasks.worker().__aenter__()
            await asyncio.to_thread(wait_until, "the worker has stopped", lambda: not is_worker_running())

    asyncio.run(program())
    assert failures == ["worker_failed"]


@long
def test_a_block_that_its_own_task_collects_does_not_wait_for_that_task(tasks, failures):
    is_dropped = threading.Event()
    collect = tasks.task(name="collect")(lambda: is_dropped.wait(DEADLINE_SECONDS) and gc.collect() >= 0)
    cycle = [tasks.worker(drain=2 * DEADLINE_SECONDS)]
    cycle[0].__enter__()
    cycle.append(cycle)
    handle = collect.enqueue()
    wait_until("the task runs", lambda: handle.info().state == "running")
    del cycle
    is_dropped.set()
    assert (handle.result(DEADLINE_SECONDS), failures) == (True, ["worker_failed"])
    wait_until("the worker has stopped", lambda: not is_worker_running())


def test_a_worker_of_an_older_release_loosens_no_limit(cluster, tasks):
    call = tasks.task(name="call", limit=1, per=3600)(lambda: None)
    calls = [call.enqueue() for _ in range(3)]
    with tasks.worker():
        calls[0].result(DEADLINE_SECONDS)
        for options in ({}, {"limit": 5, "per": 1}):
            older = raftkv.Tasks(cluster.client, queue=tasks.queue)
            older.task(name="call", **options)(lambda: None)
            later = older.task(name="later")(lambda: None)
            with older.worker():
                later.enqueue().result(DEADLINE_SECONDS)
    assert [each.info().state for each in calls] == ["done", "queued", "queued"]


def test_entering_refuses_what_cannot_work(tasks):
    for options in ({"concurrency": 0}, {"concurrency": "4"}, {"drain": -1}, {"lease": 0}, {"queues": [""]}):
        with pytest.raises(raftkv.InvalidSettings), tasks.worker(**options):
            pytest.fail("it has started")
    with pytest.raises(raftkv.Unavailable), raftkv.Tasks(raftkv.Node(None)).worker():
        pytest.fail("it has started")
    tasks.task(name="slow", soft_timeout=1)(lambda: None)
    with pytest.raises(raftkv.InvalidSettings, match="raftkv worker"), tasks.worker():
        pytest.fail("it has started")
    tasks.on_start(lambda: 1 / 0)
    with pytest.raises(ZeroDivisionError), tasks.worker(queues=["other"]):
        pytest.fail("it has started")
