"""The pool of a worker in the application's process. Its slots are threads, which run coroutines on one event loop.

A slot is never stopped, only abandoned: the supervisor no longer takes its request, so its attempt commits nothing.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextvars import Context, copy_context
from functools import partial
from typing import Any

from raftkv.coordination.grants import Custodian
from raftkv.errors import RaftkvError
from raftkv.tasks.attempt import FAIL, Attempt
from raftkv.tasks.conflicts import has_read_check
from raftkv.tasks.execution import Executor
from raftkv.tasks.link import OwnClient
from raftkv.tasks.locks import AttemptLocks
from raftkv.tasks.operations import TasksOperations
from raftkv.tasks.slots import EXIT_S, Slot, Slots
from raftkv.tasks.threads import LoopRunner, TaskThread, in_thread


class ThreadSlot(Slot):
    """A thread that runs each attempt in a copy of `context`, and calls `wake` when it has a message."""

    def __init__(
        self, app: TasksOperations, runner: LoopRunner, own: OwnClient, context: Context, wake: Callable[[], None]
    ) -> None:
        super().__init__(ready=True)
        self._runner, self._own, self._context, self._wake = runner, own, context, wake
        self._executor, self._thread = Executor(app, runner, own), TaskThread()
        self._locks: AttemptLocks | None = None
        self._message: Future[Any] | None = None

    def _submit(self, work: Callable[[], Any]) -> None:
        self._message = self._thread.submit(work)
        self._message.add_done_callback(lambda _: self._wake())

    def has_message(self) -> bool:
        return self._message is not None and self._message.done()

    def start(self, attempt: Attempt) -> None:
        self._locks, context = AttemptLocks(self._executor.job_of(attempt), self._own), self._context.copy()
        self._runner.was_cancelled = False
        context.run(Custodian.of_context.set, self._locks)
        self._submit(partial(context.run, self._executor.run, attempt, self._locks))
        super().start(attempt)

    def receive(self) -> tuple[bytes, ...]:
        attempt, message, self._message = self.attempt, self._message, None
        if attempt is None or message is None:
            self.ready = True
            return ()
        error = message.exception() or (asyncio.CancelledError() if self._runner.was_cancelled else None)
        request: tuple[bytes, ...]
        if error is None:
            request, kept = message.result()
        else:
            request, kept = attempt.ending(FAIL, f"it was interrupted by {error!r}".encode(), b"CRASHED"), self._locks
        self._locks = kept
        self._end_attempt(waits=kept is not None or has_read_check(request))
        return request

    def release_locks(self) -> None:
        locks, self._locks, self.covers = self._locks, None, None
        self._submit(locks.release if locks else lambda: None)

    def end(self) -> list[Future[Any]]:
        """Cancel or abandon any attempt, and release the locks that it keeps. Return the cleanup that is under way."""
        self._runner.stop()
        self._thread.close()
        release = self._locks and in_thread(self._locks.release, "raftkv-release")
        return [each for each in (release, self._runner.latest, None if self.attempt else self._message) if each]


class ThreadPool(Slots[ThreadSlot]):
    """`size` threads for the tasks of `app`. They see the context of the pool's creator, and that of the start hooks."""

    unit = "threads"
    fate = "abandoned"

    def __init__(
        self, app: TasksOperations, size: int, loop: asyncio.AbstractEventLoop, wake: Callable[[], None]
    ) -> None:
        super().__init__(size)
        self._app, self._loop, self._wake = app, loop, wake
        self._own, self._context = OwnClient(app.source), copy_context()
        self._has_started = False
        self._cleanup: list[Future[Any]] = []

    def maintain(self, *, grow: bool) -> None:
        if self._loop.is_closed():
            raise RaftkvError("the worker's event loop was closed before the end of its block")
        if not self._has_started:
            self._has_started = True
            self._own.client()  # before the threads could race to open it
            self._context.run(Executor(self._app, LoopRunner(self._loop), self._own).start)
        while grow and len(self._slots) < self._size:
            self._slots.append(ThreadSlot(self._app, LoopRunner(self._loop), self._own, self._context, self._wake))

    def kill(self, slot: ThreadSlot, grace_s: float = 0.0) -> str:
        self._slots.remove(slot)
        self._cleanup = [each for each in (*self._cleanup, *slot.end()) if not each.done()]
        return "was abandoned"

    def close(self) -> None:
        for slot in self:
            self.kill(slot)
        wait(self._cleanup, EXIT_S)
        self._own.close()
