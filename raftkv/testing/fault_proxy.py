"""TCP proxies that inject network faults between the nodes of a local cluster, one direction at a time.

Each node advertises the address of a proxy. The first frame of a connection names the dialer, so the proxy knows both
ends. A path is all traffic from one node to another, whichever of them dialed. Impairments apply to paths:

- cut: nothing passes, but connections stay open. When the cut ends they are reset, as TCP would after losing data.
- stall: nothing passes, but connections stay open. When the stall ends, the held data is delivered.
- delay and throttle: everything passes, but later.

Invariants:
- A connection delivers its bytes in order and without gaps, or it breaks.
- Held data is bounded. At the bound, the proxy stops reading from the sender.
- A new connection reaches its target only while both directions are open.
- A close or reset is delivered after the data before it, so a crash goes unnoticed during a cut.
- The proxies listen only on the loopback address.
- With TLS, a proxy decrypts the traffic, because it has to read the first frame.

The proxies run on an event loop in their own thread. The methods of `Links` may be called from any other thread.
"""

import asyncio
import contextlib
import math
import socket
import struct
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from types import TracebackType

import msgspec

from raftkv.codec.frames import FrameDecoder
from raftkv.codec.handshake import MAX_HANDSHAKE_BYTES, Hello
from raftkv.errors import ProtocolError
from raftkv.net.addresses import Address
from raftkv.server.encryption.tls import NodeTls
from raftkv.support.polling import wait_for_event

Pair = tuple[str, str]
"""A path: (sender, receiver)."""

CHUNK_BYTES = 16 << 10
HELD_CHUNKS = 16
"""Maximum chunks held per direction of a connection, in addition to the socket buffers."""
CALL_SECONDS = 30.0
FIRST_FRAME_SECONDS = 5.0
_RESET = struct.pack("ii", 1, 0)  # SO_LINGER: closing sends RST

_hellos = msgspec.msgpack.Decoder(Hello)


@dataclass(frozen=True, eq=False)
class Impairment:
    """A fault on some paths, active from `Links.impose` to `Links.lift`. If several overlap, the worst applies."""

    cut: bool = False
    stall: bool = False
    delay_s: float = 0.0
    bytes_per_second: int | None = None


class _Path:
    """The traffic from one node to another, with its impairments."""

    def __init__(self) -> None:
        self.flows: set[_Flow] = set()
        self._impairments: dict[Impairment, None] = {}
        self._changed = asyncio.Event()
        self._free_at = 0.0

    def impose(self, impairment: Impairment) -> None:
        self._impairments[impairment] = None
        self._change()

    @property
    def impaired(self) -> bool:
        return bool(self._impairments)

    def has(self, impairment: Impairment) -> bool:
        return impairment in self._impairments

    def lift(self, impairment: Impairment) -> None:
        if impairment in self._impairments:
            del self._impairments[impairment]
            self._change()

    def _change(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def let_through(self, arrived: float, size: int) -> None:
        """Wait until `size` bytes that were received at loop time `arrived` may be forwarded."""
        loop = asyncio.get_running_loop()
        while (wait := self._wait_s(arrived, loop.time())) > 0:
            await wait_for_event(self._changed, None if wait == math.inf else wait)
        rates = [each.bytes_per_second for each in self._impairments if each.bytes_per_second is not None]
        if rates:
            self._free_at = max(self._free_at, loop.time()) + size / min(rates)

    def _wait_s(self, arrived: float, now: float) -> float:
        if any(each.cut or each.stall for each in self._impairments):
            return math.inf
        delay = max((each.delay_s for each in self._impairments), default=0.0)
        throttled = any(each.bytes_per_second is not None for each in self._impairments)
        return max(arrived + delay if delay else 0.0, self._free_at if throttled else 0.0) - now


@dataclass
class _End:
    """One of the two sockets of a proxied connection."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    def reset(self) -> None:
        raw = self.writer.get_extra_info("socket")
        if raw is not None:  # a closed TLS transport has none
            with contextlib.suppress(OSError):  # already closed
                raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
        self.writer.transport.abort()


class _Flow:
    """One direction of one connection, from `source` to `sink` over `path`."""

    def __init__(self, source: _End, sink: _End, path: _Path) -> None:
        self.held_bytes = 0
        self._source = source
        self._sink = sink
        self._path = path
        self._chunks: asyncio.Queue[tuple[float, bytes | None]] = asyncio.Queue(HELD_CHUNKS)
        path.flows.add(self)

    async def put(self, data: bytes | None) -> None:
        """Queue `data` for delivery. b"" means a clean close and None a broken connection."""
        self.held_bytes += len(data or b"")
        await self._chunks.put((asyncio.get_running_loop().time(), data))

    async def read(self) -> None:
        """Read from the source until it ends, pausing while the queue is full."""
        data: bytes | None = b"-"
        while data:
            try:
                data = await self._source.reader.read(CHUNK_BYTES)
            except OSError:
                data = None
            await self.put(data)

    async def deliver(self) -> bool:
        """Forward queued data to the sink until the connection ends. Return whether it closed cleanly."""
        while True:
            arrived, data = await self._chunks.get()
            await self._path.let_through(arrived, len(data or b""))
            if not data:
                return data is not None
            self.held_bytes -= len(data)
            try:
                self._sink.writer.write(data)
                await self._sink.writer.drain()
            except OSError:
                return False

    def end(self) -> None:
        """Detach from the path and discard held data."""
        self._path.flows.discard(self)


async def _connect(
    near: _End, target: Address, tls: NodeTls | None, received: bytes, forward: _Path, backward: _Path
) -> None:
    """Proxy the accepted connection `near` to `target` until either side ends it. `received` is forwarded first."""
    now = asyncio.get_running_loop().time()
    await forward.let_through(now, 0)
    await backward.let_through(now, 0)
    far = _End(
        *await asyncio.open_connection(target.host, target.port, ssl=None if tls is None else tls.contexts.dialing)
    )
    flows = [_Flow(near, far, forward), _Flow(far, near, backward)]
    await flows[0].put(received)
    readers = [asyncio.create_task(flow.read()) for flow in flows]
    deliveries = [asyncio.create_task(flow.deliver()) for flow in flows]
    clean = False
    try:
        done, _ = await asyncio.wait(deliveries, return_when=asyncio.FIRST_COMPLETED)
        clean = all(task.result() for task in done)
    finally:
        for task in (*readers, *deliveries):
            task.cancel()
        for flow in flows:
            flow.end()
        for end in (near, far):
            if clean:
                end.writer.close()
            else:
                end.reset()


class Links:
    """The proxies of one cluster. Use it as a context manager.

    Args:
        targets: The real peer address (``host:port``) of each node, by name.
        tls: The TLS configuration of the nodes, if they have one.
    """

    def __init__(self, targets: Mapping[str, str], tls: NodeTls | None = None) -> None:
        self._tls = tls
        self.addresses: dict[str, str] = {}
        """The proxy address of each node, which the others must dial. Filled in on entering the context."""
        self.errors: list[str] = []
        """Internal errors of the proxies, as opposed to injected faults."""
        self._targets = {name: Address.of(address) for name, address in targets.items()}
        self._paths = {(one, other): _Path() for one in targets for other in targets if one != other}
        self._connections: dict[asyncio.Task[None], Pair | None] = {}
        """The (dialer, target) of each connection, once known."""
        self._servers: list[asyncio.Server] = []
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="raftkv-links", daemon=True)

    def __enter__(self) -> Links:
        self._loop.set_exception_handler(
            lambda loop, context: self.errors.append(str(context.get("exception") or context["message"]))
        )
        self._thread.start()
        self._wait_for(self._listen())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._wait_for(self._close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(CALL_SECONDS)
        self._loop.close()

    @property
    def pairs(self) -> list[Pair]:
        """All paths."""
        return list(self._paths)

    def impose(self, impairment: Impairment, pairs: Iterable[Pair]) -> None:
        """Apply `impairment` to the paths `pairs`."""
        wanted = list(pairs)

        def impose() -> None:
            for pair in wanted:
                self._paths[pair].impose(impairment)

        self._call(impose)

    def lift(self, impairment: Impairment) -> None:
        """Remove `impairment` from all paths that have it."""

        async def lift() -> None:
            if impairment.cut:  # reset before any data can pass
                broken = self._reset({pair for pair, path in self._paths.items() if path.has(impairment)})
                await asyncio.gather(*broken, return_exceptions=True)
            for path in self._paths.values():
                path.lift(impairment)

        self._wait_for(lift())

    def reset(self, pairs: Iterable[Pair]) -> int:
        """Reset all connections between the nodes of `pairs`, in either direction, and return their number."""
        wanted = set(pairs)
        return self._call(lambda: len(self._reset(wanted)))

    @property
    def impaired(self) -> list[Pair]:
        """The paths that have an impairment."""
        return self._call(lambda: [pair for pair, path in self._paths.items() if path.impaired])

    def held_bytes(self, sender: str, receiver: str) -> int:
        """Return the number of bytes held on the path from `sender` to `receiver`."""
        return self._call(lambda: sum(flow.held_bytes for flow in self._paths[sender, receiver].flows))

    def _reset(self, pairs: set[Pair]) -> list[asyncio.Task[None]]:
        both = pairs | {(other, one) for one, other in pairs}
        hit = [task for task, pair in self._connections.items() if pair in both]
        for task in hit:
            task.cancel()
        return hit

    def _call[Result](self, act: Callable[[], Result]) -> Result:
        async def run() -> Result:
            return act()

        return self._wait_for(run())

    def _wait_for[Result](self, work: Awaitable[Result]) -> Result:
        async def run() -> Result:
            return await work

        return asyncio.run_coroutine_threadsafe(run(), self._loop).result(CALL_SECONDS)

    async def _listen(self) -> None:
        context = None if self._tls is None else self._tls.contexts.mutual
        for name in self._targets:
            server = await asyncio.start_server(self._accepter(name), "127.0.0.1", 0, ssl=context)
            self._servers.append(server)
            self.addresses[name] = "{}:{}".format(*server.sockets[0].getsockname())

    async def _close(self) -> None:
        for server in self._servers:
            server.close()
        tasks = list(self._connections)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _accepter(self, dialed: str) -> Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]:
        def accepted(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = self._loop.create_task(self._serve(dialed, _End(reader, writer)))
            self._connections[task] = None
            task.add_done_callback(self._served)

        return accepted

    def _served(self, task: asyncio.Task[None]) -> None:
        del self._connections[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self.errors.append(repr(error))

    async def _serve(self, dialed: str, near: _End) -> None:
        try:
            async with asyncio.timeout(FIRST_FRAME_SECONDS):
                dialer, received = await _first_frame(near.reader)
            forward, backward = self._paths[dialer, dialed], self._paths[dialed, dialer]
            task = asyncio.current_task()
            if task is not None:
                self._connections[task] = (dialer, dialed)
            await _connect(near, self._targets[dialed], self._tls, received, forward, backward)
        except OSError, ProtocolError, msgspec.DecodeError, KeyError:
            near.reset()  # the dialer is not a member, or the target is not listening
        except asyncio.CancelledError:
            near.reset()
            raise


async def _first_frame(reader: asyncio.StreamReader) -> tuple[str, bytes]:
    """Read the handshake. Return the dialer's name and all bytes received so far."""
    decoder, received = FrameDecoder(MAX_HANDSHAKE_BYTES), b""
    while True:
        data = await reader.read(CHUNK_BYTES)
        if not data:
            raise ConnectionResetError("the connection ended before its first frame")
        received += data
        for payload in decoder.feed(data):
            return _hellos.decode(payload.data).node, received
