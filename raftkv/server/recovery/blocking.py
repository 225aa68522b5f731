"""Runs work that may wait for a backup store, in a thread for which the process does not wait at its exit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future

from raftkv.threads import NodeThread


def in_thread[Result](work: Callable[[], Result]) -> asyncio.Future[Result]:
    """Start `work`, and return the future of its result."""
    future: Future[Result] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    NodeThread(target=run, name="raftkv-recovery", daemon=True).start()
    return asyncio.wrap_future(future)
