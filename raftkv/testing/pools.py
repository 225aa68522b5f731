"""Finds the connection pools of this process, and moves them to another cluster or event loop."""

import asyncio
from contextlib import suppress
from typing import Any, Final

from raftkv.client.aio import AsyncPool
from raftkv.client.pool import Pool
from raftkv.client.url import Settings
from raftkv.coordination import keeper
from raftkv.support.slots import HOME

type AnyPool = Pool | AsyncPool

_MOVED: Final = "the client was redirected to a test cluster"


def all_pools() -> list[AnyPool]:
    """Return the pools of this process's clients, except those that belong to an embedded node."""
    pools: list[AnyPool] = [*Pool.instances, *AsyncPool.instances]
    return [pool for pool in pools if pool.core.group == HOME and not pool.is_embedded]


def move(pool: AnyPool, settings: Settings, *, refusal: str | None = None) -> None:
    """Make `pool` that of a new client with `settings`. With a `refusal`, every call fails with that message."""
    end_leases(pool)
    pool.retarget(settings, refusal or _MOVED, refuses=refusal is not None)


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
    for pool in [*AsyncPool.instances]:
        if pool.loop not in (None, loop) and not (pool.is_in_use or pool.is_embedded):
            pool.unbind()


def free_from(loop: asyncio.AbstractEventLoop) -> None:
    """Let other loops use the asyncio clients that are bound to `loop`, which is not running."""
    for pool in [*AsyncPool.instances]:
        if pool.loop is loop and not pool.is_embedded:
            pool.unbind()
