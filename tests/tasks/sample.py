"""The application that the tests' workers run. Its cluster is named in the environment."""

import asyncio
import os
import re
import signal
import subprocess
import sys

import msgspec

import raftkv

client = raftkv.connect(os.environ["SAMPLE_URL"], max_connections=1)
client.incr("imports")
tasks = raftkv.Tasks(client)


class Size(msgspec.Struct):
    width: int
    height: int = 1


@tasks.task
def double(size: Size, *, times: int = 2) -> Size:
    return Size(size.width * times, size.height * times)


@tasks.task
async def count(job: raftkv.Job, follow_ups: int = 0) -> int:
    await asyncio.sleep(0)
    job.writes.incr("count")
    for _ in range(follow_ups):
        count.enqueue()
    return job.attempt


@tasks.task(retries=1, backoff=0)
def misbehave(job: raftkv.Job, how: str) -> int:
    """Goes wrong in its first attempt."""
    job.writes.incr("count")
    count.enqueue()
    if job.attempt == 1:
        if how == "raise":
            raise ValueError("no luck")
        if how == "exit":
            sys.exit(3)
        if how == "crash":
            os.kill(os.getpid(), signal.SIGKILL)
        if how == "write":
            job.writes.lpush("count", "x")
        if how == "large":
            job.writes.set("large", b"x" * (33 << 20))
        if how == "many":
            job.writes.delete(*[b"k"] * (1 << 20))
        if how == "result":
            return "three"
        if how == "spin":
            re.match(r"(a+)+$", "a" * 60 + "b")  # holds the GIL
    return job.attempt


@tasks.task
def hold(job: raftkv.Job) -> int:
    """Announces its process, and runs until the test lets it go."""
    client.rpush("started", os.getpid())
    while not client.blpop("go", timeout=1):
        pass
    job.writes.incr("count")
    return job.attempt


@tasks.task(timeout=1)
def run_program() -> None:
    with subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"]) as program:
        client.rpush("started", program.pid)


if os.environ.get("SAMPLE_CRON"):

    @tasks.task
    def tick(job: raftkv.Job) -> None:
        job.writes.rpush("ticks", job.id)

    tasks.cron("* * * * * *", tick, zone="Europe/Berlin")
