"""Backends: how a coordination object reaches its cluster, waits, and runs background work.

The coroutines of `ThreadBackend` block and never suspend. `AsyncBackend` has the same methods for an event loop.
"""

import asyncio
import math
import threading
from collections.abc import Callable, Coroutine, Hashable
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final, NoReturn, Self

from raftkv.client.channel import timeout_of
from raftkv.client.command import AnyCommand, Command, Kind, Value, encode
from raftkv.client.embedded import for_own_threads
from raftkv.client.operation import AsyncOperations, BlockingOperations, run_blocking
from raftkv.client.replies import as_is
from raftkv.client.source import AsyncSource as AsyncSource
from raftkv.client.source import Resolver
from raftkv.client.source import Source as Source
from raftkv.coordination.lost import AsyncLostEvent, LostEvent
from raftkv.errors import (
    HistoryCompacted,
    InvalidRequest,
    InvalidSettings,
    LeaseExpired,
    LockLost,
    RaftkvError,
    ReplyError,
)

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


class Backend(Resolver):
    """The part that both backends share. See `Resolver` for the arguments."""

    _blocking: bool

    def __init__(self, source: Source | AsyncSource | Resolver, owner: str) -> None:
        super().__init__(source, owner, blocking=self._blocking)
        self._owner = owner

    def __getstate__(self) -> NoReturn:
        """Refuse for a watch or a handle, which is pickled with its backend. `Coordinated` objects are not."""
        raise InvalidRequest(
            f"a watch or handle that came from a {self._owner} belongs to its process and cannot be pickled; create "
            "it in the other process"
        )

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Load the backend of a `Registry` that release 0.2.0 has pickled, which holds a URL."""
        Backend.__init__(self, state["_source"], "Registry")

    def for_own_threads(self) -> Self:
        """Return a backend that does not count as the program holding its embedded node."""
        return self if self.node is None else type(self)(for_own_threads(self.node), self._owner)

    def _request(self, command: AnyCommand, limit_s: float) -> Any:
        """Call `run` on a view of the client that returns bytes and reads linearizably."""
        client = self.client()
        view = client.in_bytes().reading("linearizable").writing("quorum")
        return view.run(command, timeout=min(limit_s, timeout_of(client)))

    async def run(self, command: AnyCommand, limit_s: float = math.inf) -> Any:
        """Run `command` within the client's timeout, or within `limit_s` seconds if that is less."""
        try:
            return await self._run(command, limit_s)
        except ReplyError as error:
            raise specific(error) from None

    async def _run(self, command: AnyCommand, limit_s: float) -> Any:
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


class ThreadBackend(Backend):
    """The backend of the blocking classes."""

    _blocking = True

    async def _run(self, command: AnyCommand, limit_s: float) -> Any:
        return self._request(command, limit_s)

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


_starting: Final[dict[asyncio.Task[None], Hashable]] = {}
"""The tasks that later calls wait for, each with the identity of its backend."""


class AsyncBackend(Backend):
    """The backend of the asyncio classes."""

    _blocking = False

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


class _KeepsArguments:
    """Records the arguments that follow the source. As a separate base, it leaves the subclasses their signatures."""

    _arguments: tuple[tuple[object, ...], dict[str, Any]] = (), {}

    def __new__(cls, *args: object, **named: object) -> Self:
        made = super().__new__(cls)
        made._arguments = args[1:], {name: value for name, value in named.items() if name != "source"}
        return made


class Coordinated(_KeepsArguments):
    """Base of the coordination classes. A subclass also inherits `Threaded` or `Asynchronous`.

    Unpickling creates the object again from its arguments, so the copy holds no lock or lease of the original.
    """

    _backend_type: type[Backend]

    def __reduce__(self) -> tuple[Any, ...]:
        args, named = self._arguments
        source = Resolver(self._backend, type(self).__name__, blocking=self._backend._blocking)
        return partial(type(self), **named), (source, *args)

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
