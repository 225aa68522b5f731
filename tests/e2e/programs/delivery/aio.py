"""BullMQ, arq, FastStream and Django Channels. The last two have no retries or delays of their own."""

import asyncio
from functools import partial

from tests.e2e.programs.delivery.load import DELAY_SECONDS, delay_of, receive, work

_CONCURRENT_CALLS = 50
_background = []


async def with_bullmq(url, load):
    from bullmq import Queue, Worker

    async def process(job, token):
        return work(*job.data["job"])

    url += "?socket_timeout=600"  # as the guide says; after the default of 5 s, BullMQ sends a batch again
    queue = Queue("jobs", {"connection": url})
    _background.append(Worker("jobs", process, {"connection": url, "concurrency": 8}))
    retry = {"attempts": 2, "backoff": {"type": "fixed", "delay": 1000 * DELAY_SECONDS}}
    for batch in load.batches():
        await queue.addBulk(
            [
                {"name": "job", "data": {"job": job}, "opts": {**retry, "delay": 1000 * delay_of(job[0])}}
                for job in batch
            ]
        )
    await load.wait_async()


async def with_arq(url, load):
    from arq import Retry, Worker, create_pool, func
    from arq.connections import RedisSettings

    async def run(context, *job):
        try:
            return work(*job)
        except ValueError as error:
            raise Retry(defer=DELAY_SECONDS) from error

    async def enqueue(job):
        async with limit:
            await pool.enqueue_job("run", *job, _defer_by=delay_of(job[0]))

    settings, limit = RedisSettings.from_dsn(url), asyncio.Semaphore(_CONCURRENT_CALLS)
    pool = await create_pool(settings)
    worker = Worker([func(run, name="run")], redis_settings=settings, poll_delay=0.1, handle_signals=False)
    _background.append(asyncio.create_task(worker.main()))
    for batch in load.batches():
        await asyncio.gather(*map(enqueue, batch))
    await load.wait_async()


async def _with_faststream(kind, url, load):
    from faststream.redis import RedisBroker, StreamSub

    broker = RedisBroker(url, logger=None)

    @broker.subscriber(**{kind: StreamSub("jobs", group="all", consumer="one") if kind == "stream" else "jobs"})
    async def handle(number: int, text: str):
        receive(number, text)

    await broker.start()
    for batch in load.batches():
        messages = [{"number": number, "text": text} for number, text in batch]
        if kind == "list":
            await broker.publish_batch(*messages, list="jobs")
        else:
            async with (await broker.connect()).pipeline() as pipeline:
                for message in messages:
                    await broker.publish(message, **{kind: "jobs"}, pipeline=pipeline)
                await pipeline.execute()
        if kind == "channel":  # Redis disconnects a subscriber that lags by 32 MB
            await load.up_to(batch).wait_async()
    await load.wait_async()


with_faststream_list = partial(_with_faststream, "list")
with_faststream_stream = partial(_with_faststream, "stream")
with_faststream_channel = partial(_with_faststream, "channel")


async def _talk(layer, load):
    async def listen():
        while True:
            receive(*(await layer.receive(channel))["job"])

    channel = await layer.new_channel()
    await layer.group_add("room", channel)
    _background.append(asyncio.create_task(listen()))
    for batch in load.batches():
        for job in batch:
            await layer.group_send("room", {"type": "job", "job": job})
        await load.up_to(batch).wait_async()


async def with_channels(url, load):
    from channels_redis.core import RedisChannelLayer

    await _talk(RedisChannelLayer([url], capacity=load.count, expiry=600), load)


async def with_channels_pubsub(url, load):
    from channels_redis.pubsub import RedisPubSubChannelLayer

    await _talk(RedisPubSubChannelLayer([url]), load)
