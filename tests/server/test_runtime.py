"""The event loop runtime runs nothing after a failure or a halt."""

from __future__ import annotations

import asyncio

import pytest

from raftkv.server.runtime import EventLoopRuntime


@pytest.mark.parametrize("fails", [False, True])
def test_callbacks_end_with_the_node(fails: bool) -> None:
    """Timers and callbacks that are already queued do not run, and a failure is reported once."""
    ran, failures, error = [], [], ValueError("broken")

    def end() -> None:
        if fails:
            raise error
        runtime.halt()

    async def main() -> None:
        runtime.bind()
        runtime.call_soon(lambda: ran.append("before"))
        runtime.call_soon(end)
        runtime.call_soon(end)
        runtime.call_soon(lambda: ran.append("after"))
        runtime.after(0, lambda: ran.append("timer"))
        for _ in range(3):
            await asyncio.sleep(0)

    runtime = EventLoopRuntime(failures.append)
    asyncio.run(main())
    assert (ran, failures) == (["before"], [error] * fails)
