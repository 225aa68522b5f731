"""Lets one caller of a process at a time modify a key, so that its threads or tasks queue instead of conflicting.

This only saves work. The cluster decides each change by itself, whoever holds a lock here.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from typing import Any, Final
from weakref import WeakValueDictionary

from raftkv.errors import Busy
from raftkv.support.forks import per_process
from raftkv.support.threads import check_may_wait

_locks: Final = per_process(WeakValueDictionary[Hashable, Any])
_creating: Final = per_process(threading.RLock)


@asynccontextmanager
async def thread_lock(name: Hashable, timeout_s: float) -> AsyncIterator[None]:
    """Hold the lock `name` among threads. This blocks and never suspends. Raises `Busy` after `timeout_s`."""
    check_may_wait()
    with _creating():
        lock = _locks().setdefault(name, threading.RLock())
    if not lock.acquire(timeout=timeout_s):
        raise _busy(timeout_s)
    try:
        yield
    finally:
        lock.release()


@asynccontextmanager
async def task_lock(name: Hashable, timeout_s: float) -> AsyncIterator[None]:
    """Like `thread_lock`, among the tasks of the running event loop."""
    with _creating():
        lock = _locks().setdefault((name, asyncio.get_running_loop()), asyncio.Lock())
    try:
        async with asyncio.timeout(timeout_s):
            await lock.acquire()
    except TimeoutError:
        raise _busy(timeout_s) from None
    try:
        yield
    finally:
        lock.release()


class _Released(asyncio.Event):
    is_held = False


@asynccontextmanager
async def broadcast_lock(name: Hashable, timeout_s: float) -> AsyncIterator[None]:
    """Like `task_lock`, but a release wakes all waiters. Those that do not suspend pass in one loop iteration."""
    with _creating():
        lock = _locks().setdefault((name, asyncio.get_running_loop()), _Released())
    if lock.is_held:
        try:
            async with asyncio.timeout(timeout_s):
                while lock.is_held:
                    await lock.wait()
        except TimeoutError:
            raise _busy(timeout_s) from None
    lock.is_held = True
    lock.clear()
    try:
        yield
    finally:
        lock.is_held = False
        lock.set()


def _busy(timeout_s: float) -> Busy:
    return Busy(f"other callers in this process were modifying the key for {timeout_s:g} s; the call did not happen")
