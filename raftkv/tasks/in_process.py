"""`Tasks.worker`: runs a supervisor in a thread of the application's process, for the time of a block."""

import asyncio
import inspect
import os
from collections.abc import AsyncIterator, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, wait
from contextlib import asynccontextmanager, contextmanager
from datetime import timedelta
from typing import Final, NamedTuple

from raftkv.embedded.node import Node
from raftkv.errors import InvalidSettings
from raftkv.support.events import event_logger
from raftkv.tasks.app import TasksOperations
from raftkv.tasks.slots import EXIT_S
from raftkv.tasks.task import milliseconds
from raftkv.tasks.threads import in_thread
from raftkv.tasks.worker import Worker

_ABORT_S: Final = 5.0
"""How long an interrupted exit still waits for the worker to give its tasks back."""
_events: Final = event_logger("raftkv.worker")


class Options(NamedTuple):
    """The arguments of `Tasks.worker`."""

    concurrency: int
    queues: Sequence[str]
    lease: float | timedelta
    drain: float | timedelta


def _create(app: TasksOperations, options: Options, loop: asyncio.AbstractEventLoop) -> Worker:
    served = app._served(options.queues)
    for task in app.registered.values():
        is_plain = not inspect.iscoroutinefunction(task.function)
        if is_plain and task.given.get("soft_timeout") and task.given["queue"] in served:
            raise InvalidSettings(
                f"the task {task.name} has a soft_timeout, but a thread cannot be interrupted; make it an `async def`, "
                "or give it another queue and run that with `raftkv worker`"
            )
    if isinstance(app.source, Node):
        _ = app.source.client  # raises unless the node is running
    drain_s = milliseconds("drain", options.drain) / 1000
    return Worker((app, loop), options.concurrency, options.lease, options.queues, drain_s=drain_s)


def _run(worker: Worker) -> None:
    try:
        worker.run()
    except Exception as error:
        if worker.started.done():
            _events.error("worker_failed", reason=str(error))
        raise


@asynccontextmanager
async def running_async(app: TasksOperations, options: Options) -> AsyncIterator[None]:
    """Run a worker of `app` during the block, with its coroutines on the caller's event loop."""
    worker, process = _create(app, options, asyncio.get_running_loop()), os.getpid()
    ended = asyncio.wrap_future(in_thread(lambda: _run(worker), "raftkv-worker"))
    try:
        await asyncio.wait([asyncio.wrap_future(worker.started), ended], return_when=FIRST_COMPLETED)
        if not ended.done():
            yield
    finally:
        if os.getpid() == process:
            try:
                worker.stop()
                await asyncio.shield(ended)
            finally:
                worker.stop()
                await asyncio.wait([ended], timeout=_ABORT_S)


@contextmanager
def running(app: TasksOperations, options: Options) -> Iterator[None]:
    """Run a worker of `app` during the block, with its coroutines on an event loop of its own."""
    with _own_loop() as loop:
        worker, process = _create(app, options, loop), os.getpid()
        ended = in_thread(lambda: _run(worker), "raftkv-worker")
        try:
            wait([worker.started, ended], return_when=FIRST_COMPLETED)
            if not ended.done():
                yield
        finally:
            if os.getpid() == process:
                try:
                    worker.stop()
                    ended.result()
                finally:
                    worker.stop()
                    wait([ended], _ABORT_S)


@contextmanager
def _own_loop() -> Iterator[asyncio.AbstractEventLoop]:
    loop, stop, process = asyncio.new_event_loop(), asyncio.Event(), os.getpid()
    ended = in_thread(lambda: asyncio.run(stop.wait(), loop_factory=lambda: loop), "raftkv-task-loop")
    try:
        yield loop
    finally:
        if os.getpid() == process and not ended.done():
            loop.call_soon_threadsafe(stop.set)
            wait([ended], EXIT_S)
