"""The event loop runtime runs nothing after a failure or a halt, and survives the errors of foreign code."""

import asyncio

import pytest
from structlog.testing import capture_logs

from raftkv.server.config.settings import Address
from raftkv.server.network.sockets import resolve_own
from raftkv.server.runtime.event_loop import new_event_loop
from raftkv.server.runtime.runtime import EventLoopRuntime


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


async def foreign_task():
    raise AssertionError("Session was never entered")


def foreign_callback_that_calls_raftkv():
    Address.parse("", what="the address")


@pytest.mark.parametrize("new_loop", [new_event_loop, asyncio.new_event_loop])
@pytest.mark.parametrize(
    ("disturb", "is_fatal"),
    [
        (lambda loop: loop.create_task(foreign_task()), False),
        (lambda loop: loop.call_soon(foreign_callback_that_calls_raftkv), False),
        (lambda loop: loop.call_exception_handler({"message": "Unclosed client session"}), False),
        (lambda loop: loop.create_future().set_exception(OSError()), False),
        (lambda loop: loop.create_task(resolve_own(None, None)), True),
        (lambda loop: loop.call_soon(EventLoopRuntime.halt, None), True),
    ],
)
def test_only_raftkvs_own_errors_stop_the_node(new_loop, disturb, is_fatal):
    """What a finalizer of another library puts on the loop is logged when it fails."""

    async def main() -> None:
        runtime.bind()
        disturb(asyncio.get_running_loop())
        for _ in range(3):
            await asyncio.sleep(0)

    failures = []
    with capture_logs() as logs, asyncio.Runner(loop_factory=new_loop) as runner:
        runtime = EventLoopRuntime(failures.append)
        runner.run(main())
    runtime.join_workers()
    assert (len(failures), runtime.halted) == (is_fatal, is_fatal)
    assert [event["event"] for event in logs] == ["foreign_error"] * (not is_fatal)
