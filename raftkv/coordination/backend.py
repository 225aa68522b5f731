"""Backends: how a coordination object reaches its cluster, waits, and runs background work.

The coroutines of `ThreadBackend` block and never suspend. `AsyncBackend` has the same methods for an event loop.
Objects that were given the same URL share one client, which is closed when the last of them is gone.
"""

from __future__ import annotations

import asyncio
import math
import threading
import weakref
from collections.abc import AsyncGenerator, Callable, Coroutine, Hashable
from contextlib import suppress
from time import monotonic
from typing import Any, Final, TypeAlias

from raftkv.client import AsyncClient, Client
from raftkv.client.channel import is_closed, pool_of, timeout_of
from raftkv.client.command import AnyCommand, Command, Kind, Value, encode
from raftkv.client.embedded import EmbeddedNode
from raftkv.client.operation import AsyncOperations, BlockingOperations, run_blocking
from raftkv.client.protocol import CLOSED
from raftkv.client.replies import as_is
from raftkv.client.url import parse_url
from raftkv.coordination.lost import AsyncLostEvent, LostEvent
from raftkv.errors import (
    HistoryCompacted,
    InvalidSettings,
    LeaseExpired,
    LockLost,
    RaftkvError,
    ReplyError,
    Unavailable,
)

Source: TypeAlias = "EmbeddedNode | Client[bytes] | Client[str] | str"
AsyncSource: TypeAlias = "EmbeddedNode | AsyncClient[bytes] | AsyncClient[str] | str"

POLL_S: Final = 2.0
"""The longest wait at one node. A node that hangs is noticed only when its reply is overdue."""
GRACE_S: Final = 1.0
"""The time that a call still gets once the caller's timeout is used up, or the caller is interrupted."""
RETRY_S: Final = 0.1
"""The pause after a failed call that is repeated."""

_ERRORS: Final = {"NOLEASE": LeaseExpired, "LOCKLOST": LockLost, "COMPACTED": HistoryCompacted}


def specific(error: RaftkvError) -> RaftkvError:
    """Return the exception that stands for the error reply `error`, or else `error` itself."""
    if isinstance(error, ReplyError) and error.code in _ERRORS:
        return _ERRORS[error.code](str(error).partition(" ")[2])
    return error


class _SharedClient:
    """Owns the client of a URL. It closes the client when it is collected, or at the end of its event loop."""

    def __init__(self, client: Client[bytes] | AsyncClient[bytes]) -> None:
        self.client = client
        if isinstance(client, Client):
            weakref.finalize(self, client.close).atexit = False
        else:
            self._closer = _close_when_finalised(client)
            with suppress(StopIteration):  # advance the generator to its yield
                anext(self._closer).send(None)


async def _close_when_finalised(client: AsyncClient[bytes]) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        client.close()


_shared: Final[weakref.WeakValueDictionary[Hashable, _SharedClient]] = weakref.WeakValueDictionary()


class Backend:
    """The part that both backends share. `owner` is the name of the user's class, for error messages.

    Raises:
        InvalidSettings: `source` is neither a node, a client of the right kind nor a valid URL.
    """

    _client_type: type[Any]

    def __init__(self, source: Source | AsyncSource, owner: str) -> None:
        self._source: Any = source
        self._shared: tuple[object, _SharedClient] | None = None
        if isinstance(source, str):
            parse_url(source)
        elif not isinstance(source, self._client_type | EmbeddedNode):
            raise InvalidSettings(self._wrong_source(owner, type(source).__name__))

    def client(self) -> Any:
        """Return the source's client. A restarted node has a new one, and a stopped node raises `Unavailable`."""
        source = self._source
        if isinstance(source, self._client_type):
            return source
        if not isinstance(source, str):
            return self._client_of(source)
        loop = self._loop()
        if self._shared is None or self._shared[0] is not loop:
            self._shared = (
                loop,
                _shared.get((source, loop))
                or _shared.setdefault((source, loop), _SharedClient(self._client_type(source))),
            )
        return self._shared[1].client

    def _request(self, command: AnyCommand, limit_s: float) -> Any:
        """Call `run` on a view of the client that returns bytes and reads linearizably."""
        client = self.client()
        view = client.in_bytes().reading("linearizable").writing("quorum")
        return view.run(command, timeout=min(limit_s, timeout_of(client)))

    @property
    def _is_node(self) -> bool:
        return not isinstance(self._source, (str, self._client_type))

    @property
    def closed(self) -> bool:
        """Whether the source can never serve again. A stopped node may be started again."""
        return not self._is_node and is_closed(self.client())

    def check(self) -> None:
        """Raise `Unavailable` if the client is closed or the node is stopped, which is no outage to wait out."""
        if is_closed(self.client()):
            raise Unavailable(CLOSED)

    @property
    def identity(self) -> Hashable:
        """Equal for all backends that use the same connections."""
        return self._source if self._is_node else pool_of(self.client()), self._loop()

    async def run(self, command: AnyCommand, limit_s: float = math.inf) -> Any:
        """Run `command` within the client's timeout, or within `limit_s` seconds if that is less."""
        try:
            return await self._run(command, limit_s)
        except ReplyError as error:
            raise specific(error) from None

    async def _run(self, command: AnyCommand, limit_s: float) -> Any:
        raise NotImplementedError

    def _wrong_source(self, owner: str, found: str) -> str:
        raise NotImplementedError

    def _client_of(self, node: EmbeddedNode) -> Any:
        raise NotImplementedError

    def _loop(self) -> asyncio.AbstractEventLoop | None:
        raise NotImplementedError

    def event(self) -> Any:
        """Return a new plain event."""
        raise NotImplementedError

    def lost_event(self) -> LostEvent | AsyncLostEvent:
        """Return a new event that a deadline can set."""
        raise NotImplementedError

    async def wait(self, event: Any, seconds: float) -> None:
        """Wait until `event` is set, for at most `seconds`."""
        raise NotImplementedError

    async def sleep(self, seconds: float) -> None:
        """Wait for `seconds`."""
        await self.wait(self.event(), seconds)

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> object:
        """Run `work` in the background. The caller keeps the result until `work` ends."""
        raise NotImplementedError

    def caller(self) -> object:
        """Return the running thread or task."""
        raise NotImplementedError


class ThreadBackend(Backend):
    """The backend of the blocking classes."""

    _client_type = Client

    async def _run(self, command: AnyCommand, limit_s: float) -> Any:
        return self._request(command, limit_s)

    def _wrong_source(self, owner: str, found: str) -> str:
        return (
            f"{owner} needs a client from raftkv.connect, a raftkv.Node or a URL, not a {found}; with asyncio, use "
            f"raftkv.aio.{owner}"
        )

    def _client_of(self, node: EmbeddedNode) -> Client[bytes]:
        return node.client

    def _loop(self) -> None:
        return None

    def event(self) -> threading.Event:
        return threading.Event()

    def lost_event(self) -> LostEvent:
        return LostEvent()

    async def wait(self, event: threading.Event, seconds: float) -> None:
        event.wait(min(seconds, threading.TIMEOUT_MAX))

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> threading.Thread:
        thread = threading.Thread(target=run_blocking, args=(work,), name=name, daemon=True)
        thread.start()
        return thread

    def caller(self) -> threading.Thread:
        return threading.current_thread()


_starting: Final[dict[asyncio.Task[None], Hashable]] = {}
"""The tasks that later calls wait for, each with the identity of its backend."""


class AsyncBackend(Backend):
    """The backend of the asyncio classes."""

    _client_type = AsyncClient

    async def _run(self, command: AnyCommand, limit_s: float) -> Any:
        if _starting and asyncio.current_task() not in _starting:
            identity = self.identity
            if earlier := [task for task, used in tuple(_starting.items()) if used == identity]:
                await asyncio.wait(earlier)
        return await self._request(command, limit_s)

    def run_first(self, work: Callable[[], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
        """Start `work` as a task. Later calls through the same client wait for it."""
        task = asyncio.get_running_loop().create_task(work())
        _starting[task] = self.identity
        task.add_done_callback(_starting.pop)
        return task

    def _wrong_source(self, owner: str, found: str) -> str:
        return (
            f"raftkv.aio.{owner} needs a client from raftkv.connect_async, a raftkv.Node or a URL, not a {found}; "
            f"without asyncio, use raftkv.{owner}"
        )

    def _client_of(self, node: EmbeddedNode) -> AsyncClient[bytes]:
        return node.async_client

    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def event(self) -> asyncio.Event:
        return asyncio.Event()

    def lost_event(self) -> AsyncLostEvent:
        return AsyncLostEvent()

    async def wait(self, event: asyncio.Event, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if seconds == math.inf else seconds):
                await event.wait()

    def spawn(self, work: Coroutine[Any, Any, None], name: str) -> asyncio.Task[None]:
        return asyncio.get_running_loop().create_task(work, name=name)

    def caller(self) -> object:
        return asyncio.current_task()


class Coordinated:
    """Base of the coordination classes. A subclass also inherits `Threaded` or `Asynchronous`."""

    _backend_type: type[Backend]

    def __init__(self, source: Source | AsyncSource) -> None:
        self._backend = self._backend_type(source, type(self).__name__.removeprefix("Async"))


class Threaded(Coordinated, BlockingOperations):
    """Base of the blocking coordination classes."""

    _backend_type = ThreadBackend


class Asynchronous(Coordinated, AsyncOperations):
    """Base of the coordination classes for asyncio."""

    _backend_type = AsyncBackend


def deadline_after(timeout: float | None) -> float:
    """Return the time on the monotonic clock in `timeout` seconds. None and -1 mean never, as in `threading`.

    Raises:
        InvalidSettings: `timeout` is negative or not a number.
    """
    if timeout is None or timeout == -1:
        return math.inf
    if not isinstance(timeout, int | float) or not timeout >= 0:
        raise InvalidSettings(f"timeout is {timeout!r}; it must be at least 0 seconds, or None for no limit")
    return monotonic() + timeout


def limit_until(end_s: float) -> float:
    """Return the seconds allowed for a call on behalf of a caller that waits until `end_s`."""
    return max(end_s - monotonic(), 0.0) + GRACE_S


def waiting(wait_s: float, timeout_at: int, *args: Value) -> AnyCommand:
    """Build a read that blocks for `wait_s` seconds, up to `POLL_S`. That timeout is inserted at `timeout_at`."""
    wait_ms = max(math.ceil(min(wait_s, POLL_S) * 1000), 1)
    words = (*args[:timeout_at], wait_ms, *args[timeout_at:])
    return Command(tuple(map(encode, words)), Kind.READ, as_is, wait_ms / 1000, timeout_at, True)
