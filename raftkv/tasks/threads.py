"""Runs an application's code in its own process: functions in threads, and coroutines on another thread's event loop.

The threads are daemons, so a stuck one keeps neither an event loop nor the program from ending.
"""

import asyncio
import inspect
import os
import queue
import threading
import traceback
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from contextvars import Context
from itertools import pairwise
from types import FrameType
from typing import Any


class TaskThread:
    """A thread that makes one call at a time."""

    def __init__(self, name: str = "raftkv-task") -> None:
        self._calls: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._latest: Future[Any] | None = None
        self._thread = threading.Thread(target=self._serve, name=name, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        for done, work in iter(self._calls.get, None):
            try:
                done.set_result(work())
            except BaseException as error:
                done.set_exception(error)

    @property
    def is_idle(self) -> bool:
        """Whether all its calls have returned."""
        return self._latest is None or self._latest.done()

    def submit[Result](self, work: Callable[[], Result]) -> Future[Result]:
        """Have the thread call `work`. That cannot be cancelled."""
        done: Future[Result] = Future()
        done.set_running_or_notify_cancel()
        self._latest = done
        self._calls.put((done, work))
        return done

    def close(self) -> None:
        """End the thread. If it is busy, abandon it: it ends once its calls have returned."""
        self._calls.put(None)
        if self.is_idle:
            self._thread.join(1.0)


def in_thread[Result](work: Callable[[], Result], name: str) -> Future[Result]:
    """Call `work` in a new thread."""
    thread = TaskThread(name)
    done = thread.submit(work)
    thread.close()
    return done


def _is_exit_by_signal(error: BaseException) -> bool:
    """Return whether `error` is Ctrl-C, or the `SystemExit` of a signal handler.

    A task's own `SystemExit`, such as that of argparse, must not end the application. Python passes a handler the frame
    that the signal has interrupted, which precedes the handler's in the traceback.
    """
    if threading.current_thread() is not threading.main_thread():
        return False
    if not isinstance(error, SystemExit):
        return isinstance(error, KeyboardInterrupt)
    frames = (frame for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(one is caller for caller, called in pairwise(frames) for one in _arguments(called))


def _arguments(frame: FrameType) -> list[object]:
    names, rest, _, values = inspect.getargvalues(frame)
    others = values.get(rest or "")
    return [*map(values.get, names), *(others if isinstance(others, tuple) else ())]


class LoopRunner:
    """Like `asyncio.Runner`, for a `loop` that the caller does not run. It takes one coroutine at a time."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.latest: Future[Any] | None = None
        """The outcome of the last coroutine."""
        self.was_cancelled = False
        """Whether that one was ended by a request to cancel it, or by the program's exit."""
        self._loop, self._process = loop, os.getpid()
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = False

    def run[Result](self, work: Coroutine[Any, Any, Result], *, context: Context | None = None) -> Result:
        """Return the result of `work`."""
        return self.submit(work, context).result()

    def submit[Result](self, work: Coroutine[Any, Any, Result], context: Context | None) -> Future[Result]:
        """Start `work`. If a signal ends the program meanwhile, the outcome is a cancellation."""
        done: Future[Result] = Future()

        async def report() -> None:
            if self._task is not None:
                self._task.remove_done_callback(never_started)  # it would cost another iteration of the loop
            try:
                done.set_result(await work)
            except BaseException as error:
                if _is_exit_by_signal(error) and self._task is not None:
                    self._task.add_done_callback(asyncio.Task.exception)  # or asyncio would log it as never retrieved
                    fail(asyncio.CancelledError(), is_exit=True)
                    raise
                fail(error)
            finally:
                if os.getpid() != self._process:  # it forked, and its child returned too
                    os._exit(0)

        def fail(error: BaseException, *, is_exit: bool = False) -> None:
            if not done.done():
                work.close()
                is_requested = is_exit or (self._task is not None and self._task.cancelling() > 0)
                self.was_cancelled = is_requested and isinstance(error, asyncio.CancelledError)
                done.set_exception(error)

        def never_started(task: object) -> None:
            fail(asyncio.CancelledError())

        def begin() -> None:
            self._task = self._loop.create_task(report(), context=context)
            self._task.add_done_callback(never_started)
            if self._is_stopped:
                self._task.cancel()

        self.latest = done
        self._loop.call_soon_threadsafe(begin)
        return done

    def stop(self) -> None:
        """Cancel the running coroutine, and any later one. Any thread may call this."""
        self._is_stopped = True
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(lambda: self._task and self._task.cancel())
