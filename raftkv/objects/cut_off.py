"""Ends the plain reads of an embedded node that is cut off from its cluster, and so may be arbitrarily far behind.

The node decides (`server.reports.waiting.cut_off`), and stops answering from its caches and in the caller's thread. So only the
reads that become requests need this check. A process that does not run the node asks it, at most once a second while it
is in contact.
"""

from contextlib import suppress
from time import monotonic
from typing import Any, Final
from weakref import WeakKeyDictionary

from raftkv.client.channel import pool_of
from raftkv.client.command import AnyCommand, Awaited, Kind
from raftkv.client.commands import Commands
from raftkv.client.source import Resolver
from raftkv.errors import ReplyError, Unavailable

_RECHECK_S: Final = 1.0
_in_contact_s: Final[WeakKeyDictionary[object, float]] = WeakKeyDictionary()
"""By connection pool, when its node has last said that it is not cut off."""


def reason_in(info: bytes) -> str | None:
    """Return why the node with the ``INFO raft`` `info` is cut off: empty if it is not, and None if it does not say."""
    _, found, rest = info.partition(b"raft_cut_off:")
    return rest.partition(b"\r\n")[0].decode() if found else None


async def check_not_cut_off(where: Resolver, client: Any) -> None:
    """Raise `Unavailable` if the embedded node of `where` is cut off. `client` is an awaitable client of it."""
    reason = None if where.node is None else where.node.state.why_cut_off()
    if reason is None:
        pool = pool_of(where.client())
        if monotonic() < _in_contact_s.get(pool, -_RECHECK_S) + _RECHECK_S:
            return
        with suppress(ReplyError):  # a user who may not ask
            reason = reason_in(await client.info("raft"))
        if not reason:
            _in_contact_s[pool] = monotonic()
    if reason:
        raise Unavailable(
            f"{reason}, so its data may be outdated. To read it anyway, open the object on "
            'node.client.reading("local"), or create the node with stale_reads=True'
        )


class CheckedReads(Awaited[bytes], Commands):
    """The awaitable `client` of an embedded node, with `check_not_cut_off` before each read."""

    def __init__(self, where: Resolver, client: Any) -> None:
        self._where, self._client = where, client

    async def run(self, command: AnyCommand) -> Any:
        """Send `command`, and return its result."""
        if command.kind is Kind.READ:
            await check_not_cut_off(self._where, self._client)
        return await self._client.run(command)
