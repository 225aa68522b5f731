"""Tasks of many kinds, which `test_like_a_worker.py` runs both in its own process and under ``raftkv worker``."""

import asyncio
import contextvars
import os
import sys
import threading
from dataclasses import dataclass

import raftkv

client = raftkv.connect(os.environ["COMPARED_URL"], timeout=60)
tasks = raftkv.Tasks(client)
totals = raftkv.ReplicatedDict(client, "totals")
tenant = contextvars.ContextVar("tenant", default="nobody")
role = contextvars.ContextVar("role", default="producer")
tasks.on_start(lambda: role.set("worker"))
retried = tasks.task(retries=2, backoff=0.01)


@dataclass
class Point:
    x: int


@tasks.around_attempt
def guard(job):
    if job.name == "refused_by_a_hook":
        raise PermissionError
    job.writes.incr(f"commits:{job.name}")
    yield


@tasks.task
def converts_its_argument(point: Point = None, pair=None) -> str:
    return repr((point, pair))


@tasks.task
def reads_its_context() -> list[str]:
    return [tenant.get(), role.get()]


@tasks.task
async def awaits(job: raftkv.Job) -> list[str]:
    async with raftkv.aio.Lock(os.environ["COMPARED_URL"], "awaited"):
        job.writes.incr("awaited")
    return reads_its_context()


@tasks.task
def does_not_see_its_own_writes(job: raftkv.Job) -> bool:
    job.writes.set("own", 1)
    return bool(client.exists("own"))


@tasks.task
def writes_under_a_lock(job: raftkv.Job) -> None:
    with raftkv.Lock(client, "total"):
        totals.using(job.writes)["locked"] = 1


@tasks.task
def meets_a_conflict(job: raftkv.Job) -> int:
    view = totals.using(job.writes)
    view["copy"] = view.get("contended", 0)
    if job.attempt == 1:
        contextvars.Context().run(client.hset, totals.name, "contended", 7)  # as another program would
    return job.attempt


@tasks.task
def follow_up() -> None: ...


@tasks.task
def enqueues() -> None:
    follow_up.options(id="follow-up", delay=0.05).enqueue()


@tasks.task
def enqueues_and_fails() -> None:
    follow_up.options(id="never").enqueue()
    follow_up.options(id="immediate", immediate=True).enqueue()
    raise ValueError("after enqueueing")


@tasks.task
def waits_for_a_follow_up() -> None:
    follow_up.enqueue().result()


@retried
def succeeds_at_last(job: raftkv.Job) -> int:
    return 1 // (job.attempt // 3)


@retried
def uses_up_its_retries() -> None:
    raise raftkv.Retry(0.01)


@retried
def gives_up() -> None:
    raise raftkv.Fail("for good")


@tasks.task(retries=2, backoff=0.01, retry_on=OSError)
def raises_another_exception() -> None:
    raise KeyError("other")


@retried
async def raises_a_group() -> None:
    raise ExceptionGroup("several", [raftkv.Fail("inner")])


@tasks.task
def exits() -> None:
    sys.exit(3)


@tasks.task
async def is_cancelled_inside() -> None:
    raise asyncio.CancelledError


@tasks.task
def refused_by_a_hook() -> None: ...


@tasks.task
def returns_a_wrong_type() -> int:
    return "text"


@tasks.task
def returns_too_much() -> bytes:
    return bytes(2 << 20)


@retried
def has_a_failing_write(job: raftkv.Job) -> None:
    job.writes.set("text", "a").lpush("text", "b")


@tasks.task
def cancels_itself(job: raftkv.Job) -> None:
    tasks.get(job.id).cancel()


@tasks.task(timeout=0.3, retries=1, backoff=0.01)
def outlasts_its_timeout() -> None:
    threading.Event().wait(60)


@tasks.task(timeout=0.3)
async def awaits_beyond_its_timeout() -> None:
    await asyncio.Event().wait()


@tasks.task(timeout=0.3)
def catches_its_timeout() -> str:
    try:
        threading.Event().wait(60)
    except BaseException:
        return "caught"


@tasks.task(soft_timeout=0.05)
def outlasts_its_soft_timeout() -> None:
    threading.Event().wait(0.5)


@tasks.task(soft_timeout=0.05)
async def awaits_beyond_its_soft_timeout() -> None:
    await asyncio.Event().wait()
