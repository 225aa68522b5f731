"""Gives a task's `asyncio.to_thread` daemon threads, so that a stuck one keeps neither a loop nor pytest from ending."""

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial

from raftkv.tasks.threads import TaskThread
from raftkv.testing.time_limit import has_limit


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
