"""Finds the connections that a split would break, because they would not follow a redirect.

A client that follows redirects asks for the slot map, though often on only one connection of its pool, or on a separate
one that it then closes. So the node also remembers which libraries have asked, and from which hosts.
"""

from collections.abc import Iterable
from typing import Final

from raftkv.codec.split_facts import PlainConnection
from raftkv.node.router.connection import Connection

MAP_COMMANDS: Final = frozenset({"cluster|nodes", "cluster|shards", "cluster|slots", "raftkv.shards"})
_MAX_REMEMBERED: Final = 1_000
_WITHOUT_KEYS: Final = frozenset(
    b"auth hello monitor sentinel raftkv.backup raftkv.change raftkv.history raftkv.shard raftkv.status".split()
)
"""A connection whose last command is one of these is still connecting, or uses no keys."""


class MapReaders:
    """The clients that have asked this node for the slot map."""

    def __init__(self) -> None:
        self._readers: dict[tuple[str, bytes, bytes], None] = {}
        """Host, library and connection name, the latest last."""

    def record(self, connection: Connection) -> None:
        """Note that `connection` has sent one of `MAP_COMMANDS`."""
        connection.has_asked_map = True
        if connection.library:
            reader = _host_of(connection), connection.library, connection.name
            self._readers.pop(reader, None)
            self._readers[reader] = None
            if len(self._readers) > _MAX_REMEMBERED:
                del self._readers[next(iter(self._readers))]

    def others(self, connections: Iterable[Connection]) -> list[PlainConnection]:
        """Describe those of `connections` that use database 0 and have not asked themselves."""
        names: dict[tuple[str, bytes], list[bytes]] = {}
        for host, library, name in self._readers:
            names.setdefault((host, library), []).append(name)
        found = []
        for one in filter(_may_be_redirected, connections):
            # ioredis names the connection that asks by putting a prefix before the client's name.
            is_pooled = any(name.endswith(one.name) for name in names.get((_host_of(one), one.library), ()))
            shown = b" ".join(filter(None, (one.library, one.library_version))).decode()
            found.append(
                PlainConnection(
                    one.address,
                    one.name.decode(),
                    shown,
                    "raftkv" if one.is_native else "pooled" if is_pooled else "plain",
                )
            )
        return found


def _may_be_redirected(connection: Connection) -> bool:
    if connection.has_asked_map or connection.database or connection.subscribed or connection.at_sentinel:
        return False
    return bool(connection.command) and connection.command.partition(b"|")[0].lower() not in _WITHOUT_KEYS


def _host_of(connection: Connection) -> str:
    return connection.address.rpartition(":")[0]
