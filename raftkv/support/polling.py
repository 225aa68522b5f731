"""Pauses, and polling for a condition in another process or for changes to files.

An application's tests may mock `time.sleep` and `asyncio.sleep`. The mock would record raftkv's pauses, and turn its
waits into busy loops. So the library pauses with `sleep` and `asyncio.tasks.sleep`, which such a mock leaves alone.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import asyncio


def sleep(seconds: float) -> None:
    """Pause this thread, like `time.sleep`. Even a pause of 0 releases the GIL."""
    lock = threading.Lock()
    lock.acquire()
    lock.acquire(timeout=max(seconds, 1e-6))


def poll[Result](probe: Callable[[], Result | None], timeout_s: float, interval_s: float) -> Result | None:
    """Call `probe` at least once, and return its first truthy result, or None after `timeout_s` seconds."""
    deadline_s = time.monotonic() + timeout_s
    while not (found := probe()):
        if time.monotonic() > deadline_s:
            return None
        sleep(interval_s)
    return found


@contextmanager
def polling_thread(probe: Callable[[], None], interval_s: float, name: str) -> Iterator[None]:
    """Repeat `probe` as `SideWork` in a thread during the block. Its end waits at most one interval for a hung call."""
    from raftkv.support.side_work import SideWork  # it loads logging, which a client does not need

    stop, work = threading.Event(), SideWork(name, probe)

    def run() -> None:
        while not stop.wait(interval_s):
            work()

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(interval_s)


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> None:
    """Return when `event` is set, or after `timeout_s` seconds."""
    import asyncio  # a blocking client does not need it

    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
