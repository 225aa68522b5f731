"""A BullMQ worker at JOBS_URL that appends each job's number to a file. It soon takes over a dead worker's jobs."""

import asyncio
import os

from bullmq import Worker

from tests.e2e.rq_jobs import note


async def process(job, token):
    note(**job.data)


async def main():
    recovery = {"lockDuration": 10_000, "stalledInterval": 1_000}
    worker = Worker("jobs", process, {"connection": os.environ["JOBS_URL"], "concurrency": 4, **recovery})
    try:
        await asyncio.Event().wait()
    finally:
        await worker.close()


asyncio.run(main())
