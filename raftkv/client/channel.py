"""Channels: one connection outside a client's pool, for background work such as renewing leases and watching.

A channel never waits for the pool and takes nothing from it. It fails over as the client does, runs one call at a time,
and returns bytes. Closing it, or its client, interrupts the running call.
"""

import weakref
from collections.abc import Sequence
from typing import Any, cast

from msgspec import structs

from raftkv.client.aio import AsyncClient
from raftkv.client.base_pool import BasePool
from raftkv.client.client import Client
from raftkv.client.command import AnyCommand
from raftkv.client.options import View
from raftkv.client.protocol import Flow, Outcome, Slot
from raftkv.client.pushed_replies import PushedReplies
from raftkv.client.shards import routing
from raftkv.client.url import Settings
from raftkv.errors import Unavailable


def is_closed(client: Client[Any] | AsyncClient[Any]) -> bool:
    """Return whether `client` has been closed."""
    return client._pool.closed


def pool_of(client: Client[Any] | AsyncClient[Any]) -> BasePool[Any]:
    """Return the pool of `client`, which it shares with all its views."""
    return client._pool


def follow_empty_node(client: Client[Any]) -> None:
    """Let `client` accept another cluster id until it knows a unique id, as its only node may yet join a cluster."""
    client._pool.core.follows_empty_node = True


def unique_id_of(client: Client[Any] | AsyncClient[Any]) -> bytes:
    """Return the unique id of the cluster that has answered `client`, or empty. A new cluster reuses all numbers."""
    return client._pool.core.unique_id.id


def epoch_of(client: Client[Any] | AsyncClient[Any]) -> int:
    """Return the epoch of the cluster that has answered `client`. See `KnownUniqueId.epoch`."""
    return client._pool.core.unique_id.epoch


def history_of(client: Client[Any] | AsyncClient[Any], key: bytes) -> tuple[object, int]:
    """Return what identifies the history of the group that has `key`, and the number of connections to that so far.

    The first changes when that group is restored or created again, and when a split moves `key`.
    """
    core = client._pool_for([key]).core
    return (core, core.unique_id.id, core.unique_id.epoch), core.handshakes


def check_not_replaced(client: Client[Any] | AsyncClient[Any]) -> None:
    """Raise `Unavailable` if the addresses of `client` lead only to another cluster, which is no outage to wait out."""
    if (reason := client._pool.core.replaced) is not None:
        raise Unavailable(reason)


def timeout_of(client: Client[Any] | AsyncClient[Any]) -> float:
    """Return the seconds that `client` allows per call."""
    return client._timeout_s


def settings_of(client: Client[Any]) -> Settings:
    """Return the settings that `client` was created with."""
    return client._pool.core.settings


def at_owner(client: Client[Any] | AsyncClient[Any], key: bytes) -> tuple[Any, Settings]:
    """Return a view of `client` that is pinned to the group of `key`, and settings with that group's addresses."""
    core = client._pool_for([key]).core
    return client._pinned(core.group), structs.replace(core.settings, addresses=core.topology.members)


def advance_session(client: Client[Any], index: int) -> None:
    """Make the session reads of `client` wait for the log `index` too. If their index is unknown, it stays so."""
    with client._pool.lock:
        client._pool.core.session_index.learn(index, lost=-1)


def _until_ended(slot: Slot, flow: Flow) -> Flow:
    """Run `flow`, but raise `Unavailable` instead of retrying once `slot` has ended."""
    outcome: Outcome = None
    try:
        while slot.ended is None:
            outcome = yield flow.send(outcome)
    except StopIteration as stop:
        return cast("list[Any]", stop.value)
    finally:
        flow.close()
    raise Unavailable(slot.ended)


class Channel:
    """A channel of a blocking or an asyncio client. With a blocking client, `run` blocks and never suspends.

    Raises:
        Unavailable: The client is closed.
    """

    def __init__(self, client: Client[Any] | AsyncClient[Any]) -> None:
        self._pool: Any = client._pool
        self._blocking = isinstance(client, Client)
        self._view = View(spread=client._view.spread)
        self._conn = self._pool.dedicated()
        self._pushed: PushedReplies | None = None
        weakref.finalize(self, self._conn.close).atexit = False

    async def run(self, commands: Sequence[AnyCommand], timeout_s: float) -> list[Any]:
        """Run `commands` and return the result or error of each. See `ClientProtocol.perform`."""
        self._prefer_leader()
        return await self._drive(routing.perform(self._pool.core, self._conn.slot, commands, timeout_s, self._view))

    async def start_stream(self, command: AnyCommand, marker: bytes, timeout_s: float) -> list[Any]:
        """Like `run`, for a command that pushes before its reply. Call `listen` for as long as `streaming` is true."""
        self._prefer_leader()
        self._pushed = PushedReplies(self._pool.core, self._conn.slot, marker)
        return await self._drive(self._pushed.start(command, timeout_s, self._view))

    @property
    def handshakes(self) -> int:
        """How many connections the channel has had."""
        slot: Slot = self._conn.slot
        return sum(one.handshakes for one in (slot, *slot.branches.values()))

    @property
    def streaming(self) -> bool:
        """Whether the command of `start_stream` is still running."""
        return self._pushed is not None and self._pushed.running

    async def listen(self, wait_s: float) -> list[Any]:
        """See `PushedReplies.listen`."""
        return [] if self._pushed is None else await self._drive(self._pushed.listen(wait_s))

    def _prefer_leader(self) -> None:
        if self._view.spread is None:
            self._conn.target(self._pool.core.topology.leader)

    async def _drive(self, flow: Flow) -> list[Any]:
        running = self._pool.drive(self._conn, _until_ended(self._conn.slot, flow))
        return cast("list[Any]", running if self._blocking else await running)

    def close(self) -> None:
        """Close the connection. A blocking channel may be closed from another thread."""
        self._conn.end("the connection was closed")
