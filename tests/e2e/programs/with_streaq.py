"""streaq with its defaults: `python -m tests.e2e.programs.with_streaq URL`.

It runs jobs and counts them in the key `finished`, until the key `stop` exists. Each job must run exactly once.
"""

import sys
from datetime import timedelta

import anyio
from streaq import Worker

worker = Worker(redis_url=sys.argv[1])
runs = []


@worker.task
async def double(number: int) -> int:
    runs.append(number)
    return 2 * number


async def run_three_jobs(number):
    delayed = await double.enqueue(number).start(delay=timedelta(milliseconds=100))
    dependent = await double.enqueue(number + 1).start(after=delayed.id)
    plain = await double.enqueue(number + 2)
    for argument, job in enumerate((delayed, dependent, plain), number):
        assert (await job.result(timeout=60)).result == 2 * argument


async def main():
    async with anyio.create_task_group() as group:
        await group.start(worker.run_async)
        finished = 0
        while not await worker.redis.get("stop"):
            await run_three_jobs(finished)
            finished = await worker.redis.incrby("finished", 3)
        group.cancel_scope.cancel()
    assert sorted(runs) == [*range(finished)]


if __name__ == "__main__":
    anyio.run(main)
