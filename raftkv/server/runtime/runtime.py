"""Timers, worker threads and failure handling for a node on an asyncio event loop.

Any exception that is not a reply to a request stops the node: a node that cannot trust its disk or its own state does
more harm than a missing one. After that, and after `halt`, no callback runs. Work that a node can do without goes
through `repeat`, and never stops it.

The garbage collector runs finalizers on any thread, so other libraries can put callbacks and tasks on the node's loop.
Their errors say nothing about the node, and are only logged.
"""

import asyncio
import contextlib
import traceback
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from raftkv.errors import RaftkvError
from raftkv.server.runtime.thread_pool import ThreadPool
from raftkv.support.events import EventLogger, event_logger
from raftkv.support.side_work import SideWork

WORKER_THREADS: Final = 4
READ_THREADS: Final = 2

_LOOP_PACKAGES: Final = ("asyncio", "uvloop")


def _is_own(error: BaseException) -> bool:
    """Return whether `error` ended a callback or task of raftkv, which is the outermost code that the loop called."""
    for frame, _ in traceback.walk_tb(error.__traceback__):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]  # a frozen application has no source paths
        if package not in _LOOP_PACKAGES:
            return package == "raftkv"
    return isinstance(error, RaftkvError)


class EventLoopRuntime:
    """Runs the callbacks of one node. Use it on the loop's thread, unless a method says otherwise.

    Args:
        on_failure: called once, with the exception that stops the node.
        events: the node's log.
    """

    def __init__(self, on_failure: Callable[[BaseException], None], events: EventLogger | None = None) -> None:
        self._events = event_logger() if events is None else events
        self._on_failure = on_failure
        self.halted = False
        self.failure: BaseException | None = None

    def bind(self) -> None:
        """Use the running event loop, and handle its unhandled exceptions. `join_workers` must follow."""
        self._workers = ThreadPool(WORKER_THREADS, "raftkv-work")
        self._readers = ThreadPool(READ_THREADS, "raftkv-read")
        self._loop = asyncio.get_running_loop()
        self._loop.set_exception_handler(self._on_unhandled)

    def halt(self) -> None:
        """Run no more callbacks. Thread-safe."""
        self.halted = True

    def run(self, callback: Callable[..., None], *arguments: object) -> None:
        """Call `callback` now, unless the node has halted. An exception stops the node."""
        if self.halted:
            return
        try:
            callback(*arguments)
        except Exception as error:
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """Stop the node because of `error`. Only the first failure is reported."""
        if self.failure is None:
            self.failure = error
            self.halted = True
            self._on_failure(error)

    def _on_unhandled(self, loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        error = context.get("exception")
        if isinstance(error, BaseException) and _is_own(error):
            self.fail(error)
        else:
            self._events.warning("foreign_error", reason=str(context.get("message")), exc_info=error)

    def call_soon(self, callback: Callable[[], None]) -> None:
        """Run `callback` in the event loop's next pass."""
        self._loop.call_soon(self.run, callback)

    def call_from_thread(self, callback: Callable[..., None], *arguments: object) -> None:
        """Run `callback` on the event loop, unless that is closed. Thread-safe."""
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self.run, callback, *arguments)

    def fail_from_thread(self, error: BaseException) -> None:
        """Like `fail`, from any thread."""
        self._loop.call_soon_threadsafe(self.fail, error)

    def after(self, delay_ms: int, callback: Callable[[], None]) -> None:
        """Run `callback` in `delay_ms`."""
        self._loop.call_later(delay_ms / 1000, self.run, callback)

    def repeat(self, interval_ms: int, name: str, callback: Callable[[], None]) -> None:
        """Run `callback` as `SideWork` every `interval_ms`."""
        work = SideWork(name, callback)

        def run() -> None:
            self.after(interval_ms, run)
            work()

        self.after(interval_ms, run)

    def background(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Run `work` on a worker thread, then call `done` on the loop with its result or exception."""
        self._workers.submit(partial(self._run_work, work, done))

    def background_read(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Like `background`, in a separate pool, so that a long scan delays only other long scans."""
        self._readers.submit(partial(self._run_work, work, done))

    def _run_work(self, work: Callable[[], Any], done: Callable[[Any], None]) -> None:
        try:
            result = work()
        except BaseException as error:  # `done` decides whether it is fatal
            result = error
        self.call_from_thread(done, result)

    def join_workers(self) -> None:
        """Drop the queued background work and wait for the running work. Blocks; call it off the event loop."""
        self._workers.stop(drop_queued=True)
        self._readers.stop()  # queued reads must run to release their views; cancelled ones return at once
        self._workers.join()
        self._readers.join()
