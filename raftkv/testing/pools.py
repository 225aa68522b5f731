"""Moves the connection pool of an existing client to another cluster, or to another event loop.

The pool is changed in place, because the client's views and the objects that use it all refer to it. Nothing that the
pool knew about its former cluster survives: connections, sessions, the member list, or leases.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from contextlib import suppress
from functools import partial
from typing import Any, Final, NoReturn, TypeAlias

from raftkv.client import aio
from raftkv.client import pool as blocking
from raftkv.client.protocol import ClientProtocol
from raftkv.client.url import Settings
from raftkv.coordination import keeper
from raftkv.slots import HOME

AnyPool: TypeAlias = blocking.Pool | aio.AsyncPool

_MOVED: Final = "the client was redirected to a test cluster"


def all_pools() -> list[AnyPool]:
    """Return the pools of this process's clients, except those that belong to an embedded node."""
    pools: list[AnyPool] = [*blocking._pools, *aio._pools]
    return [pool for pool in pools if pool.core.group == HOME and not is_embedded(pool)]


def is_embedded(pool: AnyPool) -> bool:
    """Return whether `pool` is that of an embedded node's own client."""
    return pool.core.outage is not str


def move(pool: AnyPool, settings: Settings, *, refusal: str | None = None) -> None:
    """Make `pool` that of a new client with `settings`. With a `refusal`, every call fails with that message."""
    core = ClientProtocol(settings, time.monotonic, random.Random(), os.urandom, pool.core._protocol)
    core.ended = refusal
    refuse: Any = None if refusal is None else partial(_refuse, refusal)
    end_leases(pool)
    if isinstance(pool, blocking.Pool):
        with pool._lock:
            pool.connect = refuse or partial(blocking._connect, tls=settings.tls)
            _restart(pool, core, refusal or _MOVED)
    else:
        pool.connector = refuse
        _restart(pool, core, refusal or _MOVED)


def _refuse(reason: str, *_: object) -> NoReturn:
    raise ConnectionRefusedError(reason)


def _restart(pool: Any, core: ClientProtocol, reason: str) -> None:
    lasting = [*pool._dedicated]
    for each in (pool, *pool._groups.values()):
        each.core.ended = each.core.ended or reason  # a running call must not retry at the former cluster
        for conn in _connections(each):
            for slot in (conn.slot, *conn._branches):
                slot.ended = slot.ended or reason
        _close_connections(each)
        if each is not pool:  # a view that is pinned to a group keeps this pool
            each.close()
    pool.core, pool._groups = core, {}
    pool.begin()
    for conn in lasting:  # so that a subscription reports `reason` instead of a fork
        conn.epoch = pool._epoch


def _connections(pool: AnyPool) -> list[Any]:
    idle = pool._idle if isinstance(pool, blocking.Pool) else pool.idle
    return [*idle, *pool._busy, *pool._waiting, *pool._dedicated]


def _close_connections(pool: AnyPool) -> None:
    loop = None if isinstance(pool, blocking.Pool) else pool._loop
    for conn in _connections(pool):
        if loop is not None and loop.is_running():
            with suppress(RuntimeError):  # the loop has just closed
                loop.call_soon_threadsafe(conn.drop)
        else:
            conn.drop()


def end_leases(owner: object) -> None:
    """Stop renewing the leases of a pool or an embedded node. In the next cluster, their ids are those of others."""
    with keeper._lock:
        keepers: dict[Any, keeper._Keeper] = dict(keeper._keepers)
        for (used, _), kept in keepers.items():
            for lease in [*kept.leases.values()] if used is owner else ():
                with suppress(RuntimeError):  # its event loop is closed
                    lease.end(confirmed=True)


def free_for(loop: asyncio.AbstractEventLoop) -> None:
    """Let `loop` use the asyncio clients that are idle on other loops, as a worker's process could use its own."""
    for pool in [*aio._pools]:
        is_in_use = pool._busy or pool._waiting or not all(conn.slot.ended for conn in [*pool._dedicated])
        if pool._loop not in (None, loop) and not (is_in_use or is_embedded(pool)):
            _unbind(pool)


def free_from(loop: asyncio.AbstractEventLoop) -> None:
    """Let other loops use the asyncio clients that are bound to `loop`, which is not running."""
    for pool in [*aio._pools]:
        if pool._loop is loop and not is_embedded(pool):
            _unbind(pool)


def _unbind(pool: aio.AsyncPool) -> None:
    _close_connections(pool)
    pool.begin()
