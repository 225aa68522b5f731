"""RAFTKV.BACKUP and RAFTKV.HISTORY: a connection reads the present state or a past one, a page at a time.

BEGIN is dispatched after an empty read, so the copy includes every write that a read on this connection would see. The
server holds the copy (`OperationsInterface`).
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.errors import Busy, InvalidRequest, Refused
from raftkv.kv.arguments import integer
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.generic import Exists
from raftkv.kv.replies import CommandError, Failure, Reply, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.interfaces import OperationsInterface, ShardsInterface

BACKUP: Final = "raftkv.backup"
HISTORY: Final = "raftkv.history"
_ONE_GROUP: Final = "this node holds only one group of a sharded cluster; back it up with `raftkv backup create`"
"""A caller that does not expect a group would present that group as the whole cluster."""


def waits_for_read(command: ConnectionCommand) -> bool:
    """Return whether `command` needs a current state: it is BEGIN or PURGE without STALE."""
    if command.name == HISTORY:
        return (command.args[0].lower(), len(command.args)) in ((b"begin", 2), (b"purge", 1))
    return command.name == BACKUP and [arg.lower() for arg in command.args] in ([b"begin"], [b"begin", b"group"])


def execute_after_read(issuer: Issuer, connection: Connection, execute: Callable[[], Reply], deadline_ms: int) -> None:
    """Issue an empty read. Reply with its error, or else with the result of `execute`."""

    def convert(reply: Reply) -> Reply:
        try:
            return reply if isinstance(reply, Failure) else execute()
        except CommandError as error:
            return error.failure

    connection.convert_next(convert)
    issuer.read(connection, [Exists(())], deadline_ms)


def backup_handlers(operations: OperationsInterface, shards: ShardsInterface) -> dict[str, Handler]:
    """Return the handlers of the subcommands."""

    def begin(connection: Connection, args: Sequence[bytes]) -> Reply:
        accepts_group = bool(args) and args[-1].lower() == b"group"
        _check_stale(args[:-1] if accepts_group else args)
        if not accepts_group and (found := shards.status()) is not None and len(found.groups) > 1:
            fail(_ONE_GROUP, code="CROSSSLOT")
        return _reply(lambda: operations.begin_backup(connection.id, lambda: connection.closed))

    def begin_query(connection: Connection, args: Sequence[bytes]) -> Reply:
        _check_stale(args[1:])
        return _reply(lambda: operations.history().begin(args[0], connection.database, lambda: connection.closed))

    def next_page(connection: Connection, args: Sequence[bytes]) -> Reply:
        return _reply(lambda: operations.history().page(args[0], integer(args[1]), lambda: connection.closed))

    def purge(connection: Connection, args: Sequence[bytes]) -> Reply:
        _check_stale(args)
        return _reply(lambda: operations.history().purge())

    return {
        f"{HISTORY}|begin": begin_query,
        f"{HISTORY}|next": next_page,
        f"{HISTORY}|purge": purge,
        f"{BACKUP}|begin": begin,
        f"{BACKUP}|next": lambda connection, args: _reply(lambda: operations.next_backup_page(connection.id)),
    }


def _check_stale(options: Sequence[bytes]) -> None:
    if [option.lower() for option in options] not in ([], [b"stale"]):
        fail("syntax error")


def _reply(operation: Callable[[], Reply]) -> Reply:
    try:
        return operation()
    except InvalidRequest as error:
        fail(str(error))
    except Refused as error:
        fail(str(error), code="OVERLOADED" if isinstance(error, Busy) else "CLUSTERDOWN")
