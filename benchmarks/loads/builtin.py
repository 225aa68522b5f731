"""A closed-loop load generator in Python, for machines without redis-benchmark or etcd's `benchmark`."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from itertools import cycle, islice

from raftkv.net.loopback import HOST
from raftkv_bench.connection import StreamReplies
from raftkv_bench.loads.closed_loop import WARM_UP_SHARE, Load, Measured
from raftkv_bench.loads.grpc import Channel, message
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode, key

REPLY_TIMEOUT_S = 60.0
Send = Callable[[], Awaitable[object]]
"""Sends one client's next request or pipeline, and waits for the replies."""


async def drive(clients: Sequence[Send], load: Load) -> Measured:
    """Warm up, then call each of `clients` repeatedly for `load.seconds`, and at least once."""

    async def repeat(send: Send, end: float) -> list[float]:
        taken: list[float] = []
        while (sent := time.perf_counter()) < end or not taken:
            await send()
            taken.append(time.perf_counter() - sent)
        return taken

    async def run(seconds: float) -> list[float]:
        end = time.perf_counter() + seconds
        try:
            async with asyncio.timeout(seconds + REPLY_TIMEOUT_S):
                return [
                    one for taken in await asyncio.gather(*(repeat(send, end) for send in clients)) for one in taken
                ]
        except TimeoutError as error:
            raise BenchmarkFailed(str(error) or f"no reply within {REPLY_TIMEOUT_S:g} s") from error

    warm_up = await run(load.seconds * WARM_UP_SHARE)
    began, cpu_before = time.perf_counter(), time.process_time()
    latencies = await run(load.seconds)
    seconds, cpu_s = time.perf_counter() - began, time.process_time() - cpu_before
    latencies.sort()
    return Measured(
        per_second=len(latencies) * load.pipeline / seconds,
        p50_ms=latencies[len(latencies) // 2] * 1000,
        p99_ms=latencies[len(latencies) * 99 // 100] * 1000,
        client_cores=cpu_s / seconds,
        requests=(len(warm_up) + len(latencies)) * load.pipeline,
        builtin_generator=True,
    )


def resp_load(port: int, load: Load) -> Measured:
    """Run `load` against the RESP server on `port`. An error reply raises `BenchmarkFailed`."""
    value = (random.randbytes(load.value_bytes),) if load.operation == "SET" else ()
    numbers = random.sample(range(load.keys), load.keys)
    requests = cycle([encode(load.operation.encode(), key(number), *value) for number in numbers])

    def client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Send:
        replies = StreamReplies(reader)

        async def send() -> None:
            writer.write(b"".join(islice(requests, load.pipeline)))
            await replies.last_of(load.pipeline, load.operation)

        return send

    return asyncio.run(_connect_and_drive(port, load, client))


def etcd_load(port: int, load: Load) -> Measured:
    """Run `load`, with small values and no pipeline, against etcd. Reads are linearizable and fetch the first key."""
    if load.operation == "SET":
        method, value = b"/etcdserverpb.KV/Put", random.randbytes(load.value_bytes)
        requests = cycle([message(key(number), value) for number in random.sample(range(load.keys), load.keys)])
    else:
        method, requests = b"/etcdserverpb.KV/Range", cycle([message(key(0))])

    def client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> Send:
        channel = Channel(reader, writer)
        return lambda: channel.call(method, next(requests))

    return asyncio.run(_connect_and_drive(port, load, client))


async def _connect_and_drive(
    port: int, load: Load, client: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Send]
) -> Measured:
    with ExitStack() as connections:
        clients = []
        for _ in range(load.clients):
            reader, writer = await asyncio.open_connection(HOST, port)
            connections.callback(writer.close)
            clients.append(client(reader, writer))
        return await drive(clients, load)
