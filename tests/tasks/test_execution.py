"""How a child runs an attempt: retry control, soft timeouts, hooks, forks and locks. No worker runs."""

import asyncio
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress

import msgspec
import pytest

import raftkv
from raftkv.tasks.attempt import COMPLETE, FAIL, POSTPONE, Attempt
from raftkv.tasks.execution import Executor
from raftkv.tasks.locks import AttemptLocks
from raftkv.testing import Cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster, request):
    return raftkv.Tasks(cluster.client, queue=request.node.name)


def execute(tasks, function, arguments=b"\x80", **options):
    """The command that ends an attempt of `function`, and its words after the fence."""
    tasks.task(name="f", **options)(function)
    with asyncio.Runner() as runner:
        executor = Executor(tasks, runner)
        executor.start()
        request, _ = executor.run(Attempt(b"id", 1, b"q", b"f", arguments, 1, 0))
    return request[0], *request[3:]


def commit(tasks, function, before_commit=lambda: None, **options):
    """Claim and run a call of `function`, commit it, and release its locks. Return its `TaskInfo`."""
    client, handle = tasks.source, tasks.task(name="f", **options)(function).enqueue()
    with raftkv.Lease(client) as lease, asyncio.Runner() as runner:
        [fields] = client.execute("RAFTKV.TASK.CLAIM", lease.id, 1, 1, tasks.queue, "f")
        request, locks = Executor(tasks, runner).run(Attempt(*fields))
        try:
            before_commit()
            client.execute(*request)
        finally:
            if locks is not None:
                locks.release()
    return handle.info()


def holders(cluster, name):
    return cluster.client.execute("RAFTKV.LOCK.HOLDERS", name)[2]


@pytest.mark.parametrize(
    ("error", "retry_on", "how"),
    [
        (KeyError(), None, ()),
        (KeyError(), (OSError, LookupError), ()),
        (KeyError(), OSError, (b"FINAL",)),
        (raftkv.Fail("no"), Exception, (b"FINAL",)),
        (raftkv.Retry(), OSError, ()),
        (raftkv.Retry(1.5), OSError, (b"DELAY", b"1500")),
        (ExceptionGroup("", [KeyError(), OSError()]), OSError, ()),
        (ExceptionGroup("", [KeyError()]), OSError, (b"FINAL",)),
        (ExceptionGroup("", [raftkv.Retry(), raftkv.Fail()]), None, (b"FINAL",)),
        (ExceptionGroup("", [ExceptionGroup("", [raftkv.Retry(1)])]), OSError, (b"DELAY", b"1000")),
    ],
)
def test_the_exception_decides_the_retry(tasks, error, retry_on, how):
    """`Retry` and `Fail` take precedence over `retry_on`."""

    def function():
        raise error

    command, text, *words = execute(tasks, function, retry_on=retry_on)
    assert (command, tuple(words)) == (FAIL, how)
    assert b"/execution.py" not in text


@pytest.mark.parametrize(
    "options",
    [{"retry_on": "KeyError"}, {"soft_timeout": 2, "timeout": 1}, {"limit": 0}, {"limit_key": "k"}],
    ids=lambda options: next(iter(options)),
)
def test_an_invalid_definition_is_refused(tasks, options):
    """The error names the option."""
    with pytest.raises(raftkv.InvalidSettings, match=next(iter(options))):
        tasks.task(**options)


@pytest.mark.parametrize(
    ("arguments", "command"),
    [({"a": 1, "new": 2}, POSTPONE), ({}, POSTPONE), ({"a": "text"}, POSTPONE), ([1], FAIL), ({"a": 1}, COMPLETE)],
)
def test_arguments_for_other_code_postpone_the_task(tasks, arguments, command):
    """Only what no function could take fails it."""

    def function(a: int, *more) -> None: ...

    assert execute(tasks, function, msgspec.msgpack.encode(arguments))[0] == command


@pytest.mark.parametrize("is_async", [False, True])
def test_a_soft_timeout_lets_finally_run(tasks, is_async):
    """It interrupts a wait, and ``except Exception`` does not catch it."""
    seen = []

    def blocking():
        try:
            with suppress(OSError, RuntimeError):
                threading.Event().wait(30)
        finally:
            seen.append("finally")

    async def awaiting():
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("finally")

    command, text = execute(tasks, awaiting if is_async else blocking, soft_timeout=0.1)
    assert (command, seen) == (FAIL, ["finally"])
    assert b"SoftTimeout" in text


def test_hooks_surround_the_attempt_and_cannot_hide_its_failure(tasks):
    """The first hook is the outermost."""
    seen = []

    @tasks.on_start
    async def start():
        seen.append("start")

    @tasks.around_attempt
    def outer(job):
        seen.append(job.name)
        with suppress(KeyError):
            yield
        seen.append("after")

    tasks.around_attempt(lambda job: seen.append("inner") or nullcontext())
    command, text = execute(tasks, lambda: {}["missing"])
    assert (command, text[:8], seen) == (FAIL, b"KeyError", ["start", "f", "inner", "after"])


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_forked_process_enqueues_at_once_and_cannot_write(cluster):
    """Its copy of the job commits nothing."""
    tasks = raftkv.Tasks(cluster.url, queue="forks")
    follow_up = tasks.task(name="follow_up")(lambda: None)

    def function(job):
        if (pid := os.fork()) == 0:
            try:
                follow_up.enqueue()
                job.writes.incr("lost")
            except raftkv.InvalidRequest:
                os._exit(7)
            finally:
                os._exit(1)
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    assert execute(tasks, function) == (COMPLETE, b"\x07")
    assert len(tasks.list(queue="forks")) == 1


@pytest.mark.long
def test_only_a_lock_under_which_the_task_wrote_is_kept(tasks, cluster):
    """It is kept until the commit, and the task's threads can take it again meanwhile."""
    held = []

    def function(job):
        def add(_):
            with raftkv.Lock(cluster.url, "wrote"):
                job.writes.incr("added")

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(add, range(4)))
        with raftkv.Lock(cluster.client, "only read"):
            pass

    info = commit(tasks, function, lambda: held.extend(len(holders(cluster, each)) for each in ("wrote", "only read")))
    assert (info.state, held, cluster.client.get("added")) == ("done", [1, 0], b"4")
    lock = raftkv.Lock(cluster.client, "wrote")
    assert lock.acquire(timeout=5)
    lock.release()


@pytest.mark.parametrize("same_source", [False, True])
def test_a_lost_lock_fails_the_commit(tasks, cluster, same_source):
    """Whichever client the lock was taken with."""

    def function(job):
        with raftkv.Lock(cluster.client if same_source else cluster.url, "fenced"):
            job.writes.set("stale", 1)

    info = commit(
        tasks, function, lambda: cluster.client.execute("RAFTKV.LEASE.REVOKE", holders(cluster, "fenced")[0][1])
    )
    assert (info.state, cluster.client.get("stale")) == ("failed", None)
    assert "LOCKLOST" in info.error


@pytest.mark.long
def test_a_lock_in_another_cluster_covers_the_commit(tasks):
    """It cannot fence it."""
    with Cluster(1) as other:
        held = []

        def function(job):
            with raftkv.Lock(other.client, "elsewhere"):
                job.writes.incr("covered")

        assert commit(tasks, function, lambda: held.extend(holders(other, "elsewhere"))).state == "done"
        assert (len(held), holders(other, "elsewhere")) == (1, [])


@pytest.mark.parametrize(("fields", "state"), [("ab", "done"), ("aa", "failed")])
def test_a_task_cannot_lose_its_own_update(tasks, cluster, fields, state):
    """Under the lock again, it would read a value without its own earlier write. A failure releases the lock."""

    def function(job):
        for field in fields:
            with raftkv.Lock(cluster.client, "again"):
                job.writes.hset("balances", field, int(cluster.client.hget("balances", field) or 0) + 1)

    assert (commit(tasks, function).state, holders(cluster, "again")) == (state, [])


@pytest.mark.parametrize("template", ["MSETEX 1 {} v EX 60", "HSETEX sessions EX 60 FIELDS 1 {} v"])
@pytest.mark.parametrize(("names", "state"), [("xy", "done"), ("xx", "failed")])
def test_a_task_cannot_lose_its_own_expiring_update(tasks, cluster, template, names, state):
    def function(job):
        for name in names:
            with raftkv.Lock(cluster.client, "again"):
                job.writes.add(*template.format(name).split())

    assert commit(tasks, function).state == state


def test_a_limit_covers_all_queues_of_the_application(tasks):
    """One call of two may start."""
    task = tasks.task(name="f", limit=1)(lambda: None)
    for queue in ("urgent", "bulk"):
        task.options(queue=queue).enqueue()
    with raftkv.Lease(tasks.source) as lease:
        assert len(tasks.source.execute("RAFTKV.TASK.CLAIM", lease.id, 2, 2, "urgent", "bulk", "f")) == 1


def test_waiting_for_a_task_that_needs_a_kept_lock_fails(cluster, tasks, monkeypatch):
    """The wait goes on for as long as nobody else wants the lock."""
    monkeypatch.setattr("raftkv.tasks.locks.IN_ORDER_WAIT_S", 0)
    monkeypatch.setattr("raftkv.coordination.backend.POLL_S", 0.01)
    client, name, checks = cluster.client, "wanted by a subtask", []
    other = raftkv.Tasks(client, queue="never served").task(name="other")(lambda: None).enqueue()
    check = AttemptLocks.check_wait_for_task

    def counting(locks, waited_s):
        checks.append(waited_s)
        if len(checks) == 3:
            client.execute("RAFTKV.LOCK.ACQUIRE", name, lease.id)
        check(locks, waited_s)

    def function(job: raftkv.Job):
        with raftkv.Lock(client, name):
            job.writes.set("never written", 1)
        other.result()

    monkeypatch.setattr(AttemptLocks, "check_wait_for_task", counting)
    with raftkv.Lease(client) as lease:
        info = commit(tasks, function)
    assert (info.state, len(checks), client.get("never written")) == ("failed", 3, None)
    assert f"others wait for the lock {name!r}" in info.error


@pytest.mark.parametrize("retries", [0, 1])
def test_only_a_task_with_retries_starts_over_after_a_deadlock(cluster, tasks, monkeypatch, retries):
    """It waits for a slow holder as long as no other wants the lock that it keeps."""
    monkeypatch.setattr("raftkv.tasks.locks.OUT_OF_ORDER_WAIT_S", 0)
    monkeypatch.setattr("raftkv.tasks.locks.IN_ORDER_WAIT_S", 0)
    client, wanted, kept, checks, check = cluster.client, f"a{retries}", f"b{retries}", [], AttemptLocks.check_wait

    def counting(locks, name, waited_s):
        checks.append(name)
        if len(checks) == 3:
            client.execute("RAFTKV.LOCK.ACQUIRE", kept, lease.id)
        check(locks, name, waited_s)

    def function(job: raftkv.Job):
        for name in (kept, wanted):
            with raftkv.Lock(client, name):
                job.writes.incr(name)

    monkeypatch.setattr(AttemptLocks, "check_wait", counting)
    with raftkv.Lease(client) as lease:
        client.execute("RAFTKV.LOCK.ACQUIRE", wanted, lease.id)
        info = commit(tasks, function, retries=retries)
    assert (info.state == "failed", info.failures, len(checks), client.get(kept)) == (not retries, 1 - retries, 3, None)


@pytest.mark.parametrize("cycle", [False, True])
def test_a_slow_holder_is_no_deadlock(cluster, tasks, monkeypatch, cycle):
    """Although others wait for the kept lock, a task without retries fails only if that holder is one of them."""
    monkeypatch.setattr("raftkv.tasks.locks.OUT_OF_ORDER_WAIT_S", 0)
    client, wanted, kept, checks, check = cluster.client, f"a{cycle}", f"b{cycle}", [], AttemptLocks.check_wait
    marks = []

    def counting(locks, name, waited_s):
        checks.append(name)
        if len(checks) == 1:
            client.execute("RAFTKV.LOCK.ACQUIRE", kept, lease.id)
        check(locks, name, waited_s)
        if len(checks) == 1:
            marks.append(f"{kept}:{client.execute('RAFTKV.LOCK.HOLDERS', kept)[2][0][0]}:waits-for")
            assert client.execute("RAFTKV.LOCK.HOLDERS", *marks)[2][0][2] == name
        elif len(checks) == 3:
            client.execute("RAFTKV.LOCK.RELEASE", wanted, token)

    def function(job: raftkv.Job):
        for name in (kept, wanted):
            with raftkv.Lock(client, name):
                job.writes.incr(name)

    monkeypatch.setattr(AttemptLocks, "check_wait", counting)
    with raftkv.Lease(client) as lease:
        token = client.execute("RAFTKV.LOCK.ACQUIRE", wanted, lease.id)[0]
        client.execute("RAFTKV.LOCK.ACQUIRE", f"{wanted}:{token}:waits-for", lease.id, "VALUE", kept if cycle else "c")
        info = commit(tasks, function)
    assert (info.state, client.get(kept)) == (("failed", None) if cycle else ("done", b"1"))
    assert client.execute("RAFTKV.LOCK.HOLDERS", *marks)[2] == []
