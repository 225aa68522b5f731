"""MONITOR: shows the requests of this node's clients to the connections that ask for them.

A request is shown when it arrives, before its outcome is known. As in Redis, administrative commands and passwords are
not shown. The server disconnects a monitor that reads too slowly.
"""

from collections.abc import Callable, Sequence
from functools import reduce
from typing import Final

from raftkv.kv.acl.redaction import redacted
from raftkv.kv.arguments import parse_integer
from raftkv.kv.commands.table import find_spec, find_subcommand
from raftkv.kv.replies import OK, Reply, Simple
from raftkv.kv.rows.databases import DATABASES
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.interfaces import NodeFacts

_SHOWN_BYTES: Final = 1024
"""The longest part of an argument that is shown. An argument may have megabytes, and there may be many monitors."""
_SHOWN_ARGUMENTS: Final = 64
"""The most arguments that are shown."""
_NAMES: Final = {"\\": r"\\", '"': r"\"", "\n": r"\n", "\r": r"\r", "\t": r"\t", "\a": r"\a", "\b": r"\b"}
_SHOWN: Final = tuple(
    _NAMES.get(chr(byte), chr(byte) if 0x20 <= byte < 0x7F else f"\\x{byte:02x}") for byte in range(256)
)
"""The escaped form of each byte."""


class Monitors:
    """The connections in MONITOR mode. `facts` provides the time."""

    def __init__(self, facts: Callable[[], NodeFacts]) -> None:
        self._facts = facts
        self.watching: dict[int, Connection] = {}
        self.handlers: dict[str, Handler] = {"monitor": self._begin}

    def _begin(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        self.watching[connection.id] = connection
        return OK

    def watches(self, connection: Connection) -> bool:
        """Return whether `connection` is a monitor."""
        return connection.id in self.watching

    def forget(self, connection: Connection) -> None:
        """End MONITOR mode for `connection`."""
        self.watching.pop(connection.id, None)

    def show(self, connection: Connection, requests: Sequence[Sequence[bytes]]) -> None:
        """Push a client's `requests` to all monitors. The requests of a monitor are not shown."""
        if self.watches(connection):
            return
        seconds, microseconds = divmod(self._facts().wall_us, 1_000_000)
        database = connection.next_database
        for pending in connection.backlog:
            database = reduce(_database_after, pending.requests[pending.position :], database)
        client = f"unix:{connection.address.removesuffix(':0')}" if connection.is_at_socket else connection.address
        for request in requests:
            database = _database_after(database, request)
            if _is_shown(request):
                line = Simple(f"{seconds}.{microseconds:06} [{database} {client}] {_shown(request)}")
                for one in self.watching.values():
                    one.push(line)


def _database_after(database: int, request: Sequence[bytes]) -> int:
    """Return the database that a connection is in after `request`, which has not been executed yet."""
    name = request[0].lower()
    if name == b"select" and len(request) == 2 and (number := parse_integer(request[1])) is not None:
        return number if 0 <= number < DATABASES else database
    return 0 if name == b"reset" else database


def _is_shown(request: Sequence[bytes]) -> bool:
    spec = find_spec(request[0])
    if spec is None:
        return False
    inside = find_subcommand(spec, request[1]) if len(request) > 1 else None
    return "admin" not in (spec.flags if inside is None else inside.flags)


def _shown(request: Sequence[bytes]) -> str:
    shown = redacted(request[:_SHOWN_ARGUMENTS])
    if len(shown) < len(request):
        shown[-1] = b"... (%d more arguments)" % (len(request) - len(shown) + 1)
    return " ".join(map(_quoted, shown))


def _quoted(argument: bytes) -> str:
    return f'"{"".join([_SHOWN[byte] for byte in argument[:_SHOWN_BYTES]])}"'
