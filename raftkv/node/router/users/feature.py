"""`Users`: permissions, changes of users and the audit trail, as the request path sees them."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from raftkv.codec.peer_messages import UsersRevision
from raftkv.kv.acl.users import CHANGED
from raftkv.kv.command import Command, ConnectionCommand, UserChange
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.feature import Feature, Verdict
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.users.audit import MAY_BE_ADMIN
from raftkv.node.router.users.commands import AclCommands, parse_change
from raftkv.node.router.users.control import AccessControl
from raftkv.node.router.users.guard import Guard
from raftkv.node.router.users.long_checks import PENDING
from raftkv.raft.types import NodeId

_STEPS_PER_SLOW_COMMAND: Final = 2_000
"""Permission checks count as one slow command for each 2,000 steps."""


class Users(Feature):
    """The users feature.

    Args:
        access: knows the users, and logs connections in and out.
        write: issues writes, given their sizes and deadline.
        budget: is charged for long permission checks.
        random_bytes: returns some bytes that nobody can predict.
    """

    peer_messages = (UsersRevision,)

    def __init__(
        self,
        access: AccessControl,
        write: Callable[[Connection, list[Command], list[int], int], None],
        budget: LoopBudget,
        random_bytes: Callable[[], bytes],
    ) -> None:
        self.access = access
        self._write = write
        self._budget = budget
        self._guard = Guard(access, write)
        self.handlers = AclCommands(access, random_bytes).handlers

    # Requests.

    def admit(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> Verdict:
        """Check the next requests of a guarded connection. Those that are allowed end at `pending.permitted`."""
        guard, position = self._guard, pending.position
        connection.run_conversions()
        if guard.must_wait(connection, now_ms):
            return Verdict.WAIT
        end, reason = guard.allowed_until(connection, pending.requests, position, refusal is not None)
        if reason is PENDING:
            return Verdict.WAIT
        self._budget.left -= guard.steps // _STEPS_PER_SLOW_COMMAND
        if reason is None:
            pending.permitted = end
            return Verdict.PROCEED
        refused = guard.refuse(
            connection, pending.requests[position], reason, pending.sizes[position], pending.deadline_ms
        )
        return Verdict.REFUSED if refused else Verdict.WAIT

    def change(self, connection: Connection, command: UserChange, deadline_ms: int, refusal: Failure | None) -> None:
        """Issue ACL SETUSER or DELUSER. The next request waits for it, because its own permissions may change."""
        connection.convert_next(partial(self.access.audit.executed, connection, command))
        try:
            if refusal is not None:
                raise CommandError(refusal)
            write = parse_change(command, self.access.directory.users)
        except CommandError as error:
            connection.reply(error.failure)
            return
        connection.order.context_may_change()
        self._write(connection, [write], [len(encode_commands([write]))], deadline_ms)

    def execute_audited(
        self,
        connection: Connection,
        command: ConnectionCommand,
        execute: Callable[[Connection, ConnectionCommand], Reply],
    ) -> Reply:
        """Execute a local command, and record it in the audit trail if it is administrative."""
        if command.name not in MAY_BE_ADMIN:
            return execute(connection, command)
        try:
            reply = execute(connection, command)
        except CommandError as error:
            self.access.audit.executed(connection, command, error.failure)
            raise
        return self.access.audit.executed(connection, command, reply)

    # Events.

    def applied(self, pushed: Sequence[bytes] | None) -> None:
        """Follow an applied entry that may have changed the users. `pushed` is as in `Router.applied`."""
        if pushed is None or CHANGED in pushed:
            self.access.refresh()

    def received(self, node: NodeId, message: UsersRevision, now_ms: int) -> None:
        self.access.received(node, message, now_ms)

    def connection_opened(self, connection: Connection) -> None:
        if self.access.restricted:
            self.access.log_out(connection)

    def peer_connected(self, node: NodeId) -> None:
        self.access.directory.peer_connected(node)

    def peer_disconnected(self, node: NodeId) -> None:
        self.access.directory.peer_disconnected(node)

    def snapshot_installed(self) -> None:
        self.access.refresh()

    def tick(self, now_ms: int) -> None:
        self.access.tick(now_ms)
