"""A worker or a producer of a job queue, with the library's default settings.

``python -m tests.e2e.programs.steady_jobs PROGRAM work|produce URL PATH``. The producer enqueues a job for each line of
its input. A job appends that line to the file at PATH.
"""

import asyncio
import sys
from pathlib import Path


def record(path, line):
    with Path(path).open("a") as file:
        file.write(line)


def with_rq(url):
    import redis
    from rq import Queue, Worker

    queue = Queue(connection=redis.Redis.from_url(url))

    def work():
        Worker([queue], connection=queue.connection).work(logging_level="WARNING")

    return work, lambda *job: queue.enqueue("tests.e2e.programs.steady_jobs.record", *job)


def with_celery(url):
    from celery import Celery

    app = Celery(broker=url.partition("?")[0])  # it has no socket timeout by default
    task = app.task(record, name="record")
    return lambda: app.worker_main(["--quiet", "worker", "--concurrency=2"]), task.delay


def with_huey(url):
    from huey import RedisHuey

    huey = RedisHuey(url=url)
    return lambda: huey.create_consumer(workers=2).run(), huey.task()(record)


def with_dramatiq(url):
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker

    broker = RedisBroker(url=url)

    def work():
        worker = dramatiq.Worker(broker, worker_threads=2)
        worker.start()
        worker.consumers["default"].join()

    return work, dramatiq.actor(record, broker=broker).send


def with_bullmq(url):
    from bullmq import Queue, Worker

    async def process(job, token):
        record(*job.data["job"])

    async def work():
        await Worker("jobs", process, {"connection": url, "concurrency": 2, "autorun": False}).run()

    run, queue = asyncio.new_event_loop().run_until_complete, Queue("jobs", {"connection": url})
    return lambda: run(work()), lambda *job: run(queue.add("job", {"job": job}))


def main(program, role, url, path):
    work, enqueue = globals()[f"with_{program}"](url)
    if role == "work":
        work()
    else:
        for line in sys.stdin:
            enqueue(path, line)


if __name__ == "__main__":
    main(*sys.argv[1:])
