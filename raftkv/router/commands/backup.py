"""RAFTKV.BACKUP: a connection reads a consistent copy of the whole state, a page at a time.

BEGIN is dispatched after an empty read, so the copy includes every write that a read on this connection would see. The
server holds the copy (`OperationsInterface`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.errors import Busy, InvalidRequest, Refused
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.generic import Exists
from raftkv.kv.replies import CommandError, Failure, Reply, fail
from raftkv.router.connection import Connection, Handler
from raftkv.router.interfaces import OperationsInterface
from raftkv.router.issuer import Issuer

BACKUP: Final = "raftkv.backup"


def waits_for_read(command: ConnectionCommand) -> bool:
    """Return whether a RAFTKV.BACKUP command needs a current state: it is BEGIN without STALE."""
    return [arg.lower() for arg in command.args] == [b"begin"]


def execute_after_read(issuer: Issuer, connection: Connection, execute: Callable[[], Reply], deadline_ms: int) -> None:
    """Issue an empty read. Reply with its error, or else with the result of `execute`."""

    def convert(reply: Reply) -> Reply:
        try:
            return reply if isinstance(reply, Failure) else execute()
        except CommandError as error:
            return error.failure

    connection.convert_next(convert)
    issuer.read(connection, [Exists(())], deadline_ms)


def backup_handlers(operations: OperationsInterface) -> dict[str, Handler]:
    """Return the handlers of the subcommands."""

    def begin(connection: Connection, args: Sequence[bytes]) -> Reply:
        if [arg.lower() for arg in args] not in ([], [b"stale"]):
            fail("syntax error")
        return _reply(lambda: operations.begin_backup(connection.id, lambda: connection.closed))

    return {
        f"{BACKUP}|begin": begin,
        f"{BACKUP}|next": lambda connection, args: _reply(lambda: operations.next_backup_page(connection.id)),
    }


def _reply(operation: Callable[[], bytes | None]) -> Reply:
    try:
        return operation()
    except InvalidRequest as error:
        fail(str(error))
    except Refused as error:
        fail(str(error), code="OVERLOADED" if isinstance(error, Busy) else "CLUSTERDOWN")
