"""Fixtures for the socket tests: each kind of event loop, with a deadline."""

import asyncio
import importlib.util
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

DEADLINE_SECONDS = 20.0

Run = Callable[[Coroutine[Any, Any, None]], None]


def _uvloop() -> Callable[[], asyncio.AbstractEventLoop]:
    import uvloop

    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request: pytest.FixtureRequest) -> Run:
    """Run a coroutine within the deadline, once on each event loop that the product supports.

    An exception that reaches the loop's handler fails the test.
    """
    if request.param == "uvloop" and importlib.util.find_spec("uvloop") is None:
        pytest.skip("uvloop is not installed")

    def run_to_the_end(main: Coroutine[Any, Any, None]) -> None:
        errors: list[dict[str, Any]] = []

        async def with_deadline() -> None:
            asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
            async with asyncio.timeout(DEADLINE_SECONDS):
                await main

        with asyncio.Runner(loop_factory=_uvloop() if request.param == "uvloop" else None) as runner:
            runner.run(with_deadline())
        assert errors == []

    return run_to_the_end
