"""An application's concurrent request handlers, which may share one connection as they do with ioredis or Lettuce."""

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from typing import Literal, NamedTuple, cast

import hiredis

from raftkv.client import AsyncClient
from raftkv.net.loopback import HOST
from raftkv_bench.loads.builtin import REPLY_TIMEOUT_S
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode

Pipeline = Sequence[Sequence[bytes]]
_Send = Callable[[Pipeline], Awaitable[None]]


class Application(NamedTuple):
    """What the handlers do. Each repeatedly calls `work`, and sends the resulting pipelines one after the other."""

    name: str
    handlers: int
    work: Callable[[random.Random], Sequence[Pipeline]]
    client: Literal["shared connection", "own connections", "asyncio client"] = "shared connection"


class Handled(NamedTuple):
    """The number of requests in a run, and the duration of each piece of work."""

    requests: int
    latencies_s: list[float]


class _Multiplexer(asyncio.Protocol):
    """A connection that sends each pipeline at once, without waiting for the replies to earlier ones."""

    def __init__(self) -> None:
        self._parser = hiredis.Reader()
        self._waiting: deque[tuple[asyncio.Future[None], int]] = deque()
        self._received = 0
        """The replies so far to the oldest pipeline."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def send(self, pipeline: Pipeline) -> asyncio.Future[None]:
        answered = asyncio.get_running_loop().create_future()
        self._waiting.append((answered, len(pipeline)))
        self._transport.write(b"".join(encode(*request) for request in pipeline))
        return answered

    def data_received(self, data: bytes) -> None:
        self._parser.feed(data)
        while self._waiting and (reply := self._parser.gets()) is not False:
            if isinstance(reply, hiredis.ReplyError):
                self._fail(f"a request failed: {reply}")
                return
            self._received += 1
            answered, expected = self._waiting[0]
            if self._received == expected:
                self._waiting.popleft()
                self._received = 0
                if not answered.cancelled():
                    answered.set_result(None)

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail("the server closed the connection")

    def _fail(self, reason: str) -> None:
        while self._waiting:
            answered, _ = self._waiting.popleft()
            if not answered.cancelled():
                answered.set_exception(BenchmarkFailed(reason))


async def connect(application: Application, port: int, stack: AsyncExitStack) -> list[_Send]:
    """Return a function for each handler that sends a pipeline to `port`. `stack` closes the connections."""

    async def multiplexer() -> _Send:
        transport, protocol = await asyncio.get_running_loop().create_connection(_Multiplexer, HOST, port)
        stack.callback(transport.close)
        return protocol.send

    if application.client == "shared connection":
        return [await multiplexer()] * application.handlers
    if application.client == "own connections":
        return [await multiplexer() for _ in range(application.handlers)]
    client = await stack.enter_async_context(AsyncClient(f"raftkv://{HOST}:{port}?discover=no"))

    async def send(pipeline: Pipeline) -> None:
        for request in pipeline:
            await client.execute(*request)

    return [send] * application.handlers


async def run_handlers(application: Application, senders: Sequence[_Send], seconds: float) -> Handled:
    """Let each handler work for `seconds`, and at least once.

    Raises:
        BenchmarkFailed: A request failed or was not answered.
    """
    rng, end = random.Random(0), time.perf_counter() + seconds
    requests = 0
    latencies_s: list[float] = []

    async def handle(send: _Send) -> None:
        nonlocal requests
        while True:
            began = time.perf_counter()
            for pipeline in application.work(rng):
                await send(pipeline)
                requests += len(pipeline)
            latencies_s.append(time.perf_counter() - began)
            if time.perf_counter() >= end:
                return

    try:
        await asyncio.wait_for(asyncio.gather(*map(handle, senders)), seconds + REPLY_TIMEOUT_S)
    except TimeoutError as error:
        raise BenchmarkFailed(f"no reply within {REPLY_TIMEOUT_S:g} s") from error
    return Handled(requests, latencies_s)
