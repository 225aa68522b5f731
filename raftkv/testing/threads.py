"""Threads for the application's code. They are daemons, so a stuck one keeps neither a loop nor pytest from ending."""

import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from raftkv.testing.member import CLEANUP_SECONDS
from raftkv.testing.time_limit import has_limit


def settle[Result](done: Future[Result], work: Callable[[], Result]) -> None:
    """Give `done` the result or the exception of `work`."""
    try:
        done.set_result(work())
    except BaseException as error:
        done.set_exception(error)


class TaskThread:
    """A thread that makes one call at a time."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._latest: Future[Any] | None = None
        self._thread = threading.Thread(target=self._serve, name="raftkv-task", daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        for done, work in iter(self._calls.get, None):
            settle(done, work)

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
        """End the thread. If it is busy, abandon it: it ends once its call returns."""
        self._calls.put(None)
        if self.is_idle:
            self._thread.join(CLEANUP_SECONDS)


class LoopExecutor(ThreadPoolExecutor):
    """An event loop's default executor, which `asyncio.to_thread` uses. Only the calls of tasks get a `TaskThread`."""

    def __init__(self) -> None:
        super().__init__(thread_name_prefix="asyncio")
        self._task_threads: list[TaskThread] = []
        self._serves_tasks = True

    def submit[**P, Result](
        self, function: Callable[P, Result], /, *args: P.args, **kwargs: P.kwargs
    ) -> Future[Result]:
        if not (self._serves_tasks and has_limit()):
            return super().submit(function, *args, **kwargs)
        thread = next((each for each in self._task_threads if each.is_idle), None)
        if thread is None:
            self._task_threads.append(thread := TaskThread())
        return thread.submit(partial(function, *args, **kwargs))

    def close_task_threads(self) -> None:
        """End or abandon the threads of tasks. The test's own calls go on."""
        self._serves_tasks = False
        while self._task_threads:
            self._task_threads.pop().close()
