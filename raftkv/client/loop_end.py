"""Calls a function when an event loop shuts down, while it can still close its transports.

asyncio has no hook for that, but `asyncio.run` and the test runners finalize a loop's asynchronous generators. Before
that they cancel all its tasks, and wait for them.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from time import monotonic
from typing import Any, ClassVar


class GracePeriod:
    """The time that some work gets from all who wait for it together. It begins when the first of them asks."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self._end_s: float | None = None

    def left_s(self) -> float:
        """Return the seconds that remain."""
        self._end_s = self._end_s or monotonic() + self._limit_s
        return max(0.0, self._end_s - monotonic())


class CleanupTask(asyncio.Task[None]):
    """A task that gets its grace period to finish when its loop shuts down, and is cancelled only then."""

    running: ClassVar[set[CleanupTask]] = set()
    """The event loop keeps only weak references to its tasks."""

    def __init__(self, work: Coroutine[Any, Any, None], grace: GracePeriod) -> None:
        super().__init__(work, context=Context())
        self.grace = grace
        self.running.add(self)
        self.add_done_callback(self.running.discard)
        pending = at_loop_end(self.cancel)  # for a task that starts after the shutdown has cancelled the others
        self.add_done_callback(lambda _: cancel(pending))

    def cancel(self, msg: object = None) -> bool:
        """A shutdown cancels the tasks while their loop is stopped. A timeout within this task does not."""
        if self.get_loop().is_running():
            return super().cancel(msg)
        self.get_loop().call_later(self.grace.left_s(), super().cancel, msg)
        return not self.done()


def at_loop_end(action: Callable[[], object]) -> AsyncGenerator[None]:
    """Call `action` when the running loop shuts down, or on that loop once the result has been dropped.

    The loop's cleanup tasks come first, because they may need the connections that `action` closes.
    """
    loop = asyncio.get_running_loop()

    async def waiting() -> AsyncGenerator[None]:
        with suppress(_Cancelled):
            try:
                yield
            except GeneratorExit:
                try:
                    if tasks := [task for task in tuple(CleanupTask.running) if task.get_loop() is loop]:
                        await asyncio.wait(tasks, timeout=max(task.grace.left_s() for task in tasks))
                finally:
                    action()

    generator = waiting()
    with suppress(StopIteration):  # advance it to its yield
        anext(generator).send(None)
    return generator


def cancel(pending: AsyncGenerator[None]) -> None:
    """End a result of `at_loop_end` without its action, and leave its loop nothing to do."""
    with suppress(StopIteration, StopAsyncIteration, RuntimeError):  # the last: the action is running
        pending.athrow(_Cancelled()).send(None)


class _Cancelled(Exception):
    pass
