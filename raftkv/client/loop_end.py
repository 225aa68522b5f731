"""Calls a function when an event loop shuts down, while it can still close its transports.

asyncio has no hook for that, but `asyncio.run` and the test runners finalize a loop's asynchronous generators.
"""

from collections.abc import AsyncGenerator, Callable
from contextlib import suppress


def at_loop_end(action: Callable[[], None]) -> AsyncGenerator[None]:
    """Call `action` when the running loop shuts down, or on that loop once the result has been dropped."""

    async def waiting() -> AsyncGenerator[None]:
        with suppress(_Cancelled):
            try:
                yield
            except GeneratorExit:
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
