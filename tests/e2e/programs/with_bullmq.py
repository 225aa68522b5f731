"""BullMQ, with the producer at one node and the worker at another."""

import asyncio
import sys

from bullmq import FlowProducer, Job, Queue, QueueEvents, Worker

HERE, THERE = ({"connection": url} for url in sys.argv[1:])
processed = []


async def process(job, token):
    processed.append(job.name)
    if job.name == "broken":
        raise ValueError("expected")
    await job.updateProgress(50)
    if job.name == "parent":
        return sum((await job.getChildrenValues()).values())
    return job.data.get("n", 0) * 2


async def main():
    queue, flows = Queue("paint", HERE), FlowProducer(HERE)
    events, completed, failed = QueueEvents("paint", {**HERE, "lastEventId": "0"}), asyncio.Queue(), asyncio.Queue()
    events.on("failed", lambda event, *_: failed.put_nowait(event["jobId"]))
    events.on("completed", lambda event, *_: completed.put_nowait(event["jobId"]))
    await queue.add("low", {}, {"priority": 10})
    await queue.add("high", {}, {"priority": 1})
    for _ in range(2):
        await queue.add("once", {}, {"deduplication": {"id": "same", "ttl": 60_000}})
    await queue.add("delayed", {}, {"delay": 200})
    broken = await queue.add("broken", {}, {"attempts": 2, "backoff": {"type": "fixed", "delay": 10}})
    await queue.addBulk([{"name": "bulk", "data": {"text": "é" * 1000}} for _ in range(3)])
    children = [{"name": "child", "queueName": "paint", "data": {"n": n}} for n in (1, 2.5)]
    flow = await flows.add({"name": "parent", "queueName": "paint", "data": {}, "children": children})
    await queue.upsertJobScheduler("tick", {"every": 100, "limit": 2}, "tick")

    worker = Worker("paint", process, THERE)
    beside_worker = Queue("paint", THERE)
    try:
        assert len({await completed.get() for _ in range(12)}) == 12
        assert await failed.get() == broken.id
        assert await beside_worker.get_workers()
    finally:
        await worker.close()

    assert processed.index("high") < processed.index("low")
    assert [processed.count(name) for name in ("once", "broken", "tick")] == [1, 2, 2]
    parent = await Job.fromId(queue, flow["job"].id)
    assert (parent.returnvalue, parent.progress) == (7, 50)
    assert await queue.getJobCounts("completed", "failed", "active") == {"completed": 12, "failed": 1, "active": 0}
    await queue.obliterate()
    assert await queue.getJobCounts("completed") == {"completed": 0}
    for each in (events, flows, queue, beside_worker):
        await each.close()


asyncio.run(main())
