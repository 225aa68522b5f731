"""RQ, Celery, Huey and Dramatiq, each with its own way to batch, retry and delay."""

import logging
from datetime import timedelta

from tests.e2e.programs.delivery.load import DELAY_SECONDS, delay_of, work


def with_rq(url, load):
    import redis
    from rq import Queue, Retry, SimpleWorker

    class BurstWorker(SimpleWorker):
        def subscribe(self):
            """Take no remote commands. Ending that thread sometimes takes a minute, on Redis too."""

    queue, retry = Queue(connection=redis.Redis.from_url(url)), Retry(1, DELAY_SECONDS)
    for batch in load.batches():
        queue.enqueue_many([Queue.prepare_data(work, job, retry=retry) for job in batch if not delay_of(job[0])])
        for job in batch:
            if delay_of(job[0]):
                queue.enqueue_in(timedelta(seconds=DELAY_SECONDS), work, *job)
    load.wait(
        lambda: BurstWorker([queue], connection=queue.connection).work(
            burst=True, with_scheduler=True, logging_level="CRITICAL"
        )
    )


def with_celery(url, load):
    from celery import Celery, group
    from celery.contrib.testing.worker import start_worker

    app = Celery(broker=url, backend=url)
    app.conf.update(task_acks_late=True, worker_prefetch_multiplier=64)
    task = app.task(work, autoretry_for=(ValueError,), default_retry_delay=DELAY_SECONDS)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        for batch in load.batches():
            group(task.s(*job).set(countdown=delay_of(job[0])) for job in batch).delay()
        load.wait()


def with_huey(url, load):
    from huey import RedisHuey

    logging.getLogger("huey").setLevel(logging.CRITICAL)
    huey = RedisHuey(url=url)
    task = huey.task(retries=1, retry_delay=DELAY_SECONDS)(work)
    huey.create_consumer(workers=4, periodic=False).start()
    for batch in load.batches():
        for job in batch:
            task.schedule(job, delay=delay_of(job[0]))
    load.wait()


def with_dramatiq(url, load):
    import dramatiq
    from dramatiq.brokers.redis import RedisBroker
    from dramatiq.results import Results
    from dramatiq.results.backends import RedisBackend

    broker = RedisBroker(url=url)
    broker.add_middleware(Results(backend=RedisBackend(url=url), store_results=True))
    actor = dramatiq.actor(work, broker=broker, min_backoff=100, max_backoff=1000 * DELAY_SECONDS)
    logging.disable(logging.ERROR)
    dramatiq.Worker(broker, worker_timeout=50, worker_threads=4).start()
    for batch in load.batches():
        for job in batch:
            actor.send_with_options(args=job, delay=1000 * delay_of(job[0]) or None)
    load.wait()
