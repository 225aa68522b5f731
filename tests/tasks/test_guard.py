"""`Job.guard`: a transaction commits only while its attempt is the task's current one."""

import asyncio
import threading

import pytest

import raftkv
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS, wait_until

long = pytest.mark.long


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def tasks(cluster, request):
    return raftkv.Tasks(cluster.client, queue=request.node.name)


def in_block(job, client, key):
    with client.transaction() as t:
        t.incr(key)
        job.guard(t)
    return t.results


def in_transact(job, client, key):
    client.transact(lambda t: (job.guard(t), t.set(key, int(t.now.get(key) or 0) + 1)), key)


def through_a_view(job, client, key):
    client.transact(lambda t: (job.guard(t), raftkv.ReplicatedCounter(client, key).using(t).add()))


def beside_a_view(job, client, key):
    client.transact(lambda t: (job.guard(t), raftkv.ReplicatedDict(client, "other").using(t).get(key), t.incr(key)))


def under_a_lock(job, client, key):
    with raftkv.Lock(client, key) as lock, lock.transaction() as t:
        job.guard(t)
        t.incr(key)
    return t.results


def with_asyncio(job, url, key):
    async def save():
        async with raftkv.connect_async(url) as own, raftkv.aio.Lock(own, key) as lock, lock.transaction() as t:
            job.guard(t)
            t.incr(key)
        return t.results

    return asyncio.run(save())


@pytest.mark.parametrize(
    "save", [in_block, in_transact, through_a_view, pytest.param(beside_a_view, marks=long), under_a_lock, with_asyncio]
)
def test_a_guarded_transaction_commits_during_its_attempt_and_not_after_it(cluster, tasks, save):
    """The guard is not among the results, so they are the same without a worker."""
    client, key, jobs = cluster.url if save is with_asyncio else cluster.client, tasks.queue, []

    @tasks.task
    def work(job: raftkv.Job):
        jobs.append(job)
        return save(job, client, key)

    handle = work.enqueue()
    cluster.run_tasks(tasks)
    assert (handle.result(), save(raftkv.Job(), client, key)) in (([1], [2]), (None, None))
    with pytest.raises(raftkv.TaskLost):
        save(jobs[0], client, key)
    assert cluster.client.get(key) == b"2"


def test_a_cancelled_attempt_keeps_only_its_unguarded_writes_and_has_not_failed(cluster, tasks):
    client, steps = cluster.client, []

    @tasks.task
    def work(job: raftkv.Job) -> None:
        tasks.get(job.id).cancel()
        client.set("plain", 1)
        with client.transaction() as t:
            job.guard(t)
            t.now.set("now", 1)
            t.set("guarded", 1)
            work.options(transaction=t).enqueue()
        steps.append("after the transaction")

    work.enqueue()
    assert [(each.outcome, each.error) for each in cluster.run_tasks(tasks)] == [("cancelled", None)]
    assert (client.mget(["plain", "now", "guarded"]), steps) == ([b"1", b"1", None], [])


def test_a_guard_covers_one_block_and_leaves_other_errors_alone(cluster, tasks):
    client, jobs = cluster.client, []

    @tasks.task
    def work(job: raftkv.Job) -> None:
        jobs.append(job)
        job.guard(job.writes)
        job.writes.set("committed", 1)
        with pytest.raises(raftkv.ReplyError, match="WRONGTYPE"):
            client.transact(lambda t: (job.guard(t), t.set("text", 1), t.lpush("text", 1)))

    work.enqueue()
    cluster.run_tasks(tasks)
    transaction = client.transaction()
    with pytest.raises(raftkv.TaskLost), transaction:
        jobs[0].guard(transaction)
    with transaction:
        transaction.incr("committed")
    assert transaction.results == [2]


def test_what_a_guard_cannot_protect_is_refused_even_without_a_worker(cluster):
    with cluster.client.transaction() as ended:
        pass
    for unprotected in (cluster.client.pipeline(), cluster.client, raftkv.Job().writes, ended, ended.now, None):
        with pytest.raises(raftkv.InvalidRequest):
            raftkv.Job().guard(unprotected)


@long
def test_a_replaced_attempt_cannot_overwrite_the_progress_of_the_running_one(cluster, tasks):
    progress, has_saved, outcomes = raftkv.ReplicatedDict(cluster.client, "progress", int), threading.Event(), []

    @tasks.task
    def work(job: raftkv.Job) -> int:
        if job.attempt == 1:
            tasks.get(job.id).cancel()
            tasks.get(job.id).retry()
            has_saved.wait(DEADLINE_SECONDS)
        try:
            cluster.client.transact(lambda t: (job.guard(t), progress.using(t).set("attempt", job.attempt)))
        except raftkv.TaskLost:
            outcomes.append(job.attempt)
            raise
        has_saved.set()
        wait_until("the first attempt has tried to save", lambda: outcomes)
        return job.attempt

    with tasks.worker():
        handle = work.enqueue()
        assert has_saved.wait(DEADLINE_SECONDS)
        assert handle.result(DEADLINE_SECONDS) == progress["attempt"] == 2
    assert outcomes == [1]


@long
@pytest.mark.parametrize("is_current", [False, True])
def test_a_failed_guard_is_the_tasks_failure_only_if_it_asked_another_cluster(cluster, tasks, monkeypatch, is_current):
    events = []
    monkeypatch.setattr("raftkv.tasks.worker.HOLD_S", DEADLINE_SECONDS)  # or the worker could stop the attempt first
    for level in ("info", "warning"):
        monkeypatch.setattr(f"raftkv.tasks.worker._events.{level}", lambda event, **_: events.append(event))

    @tasks.task
    def work(job: raftkv.Job) -> None:
        if not is_current:
            tasks.get(job.id).cancel()
        in_block(job, other.client if is_current else cluster.client, tasks.queue)

    with Cluster(1) as other, tasks.worker():
        handle = work.enqueue()
        reported = wait_until("the attempt is reported", lambda: [each for each in events if each.startswith("task_")])
    assert (reported, handle.info().failures) == ((["task_failed"], 1) if is_current else (["task_report_late"], 0))
