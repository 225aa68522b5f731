"""Dispatches each connection's requests in order, until one has to wait.

A request is checked (checks.py), parsed, given a route (routes.py) and issued. Consecutive reads or writes are issued
together (pipeline_batching.py). Each step returns the reason to wait, or advances `PendingRequests.position`.
"""

from collections.abc import Callable, Container
from functools import partial
from typing import Final, cast

from raftkv.kv.command import Command, ConnectionCommand, Spec, UserChange
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.table import parse_request, spec_of
from raftkv.kv.replies import CommandError, Failure
from raftkv.node.router.connection import Connection, OpenReads, PendingRequests
from raftkv.node.router.feature import Verdict
from raftkv.node.router.frontend.blocked_clients import blocking_in
from raftkv.node.router.frontend.checks import RequestChecks
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.frontend.local_dispatch import LocalDispatcher
from raftkv.node.router.frontend.pipeline_batching import collect_run
from raftkv.node.router.frontend.reads_between import ReadsBetweenWrites
from raftkv.node.router.frontend.routes import Route, Routes
from raftkv.node.router.frontend.version_gate import VersionGate, refused_in_session
from raftkv.node.router.long_requests import LongRequest
from raftkv.node.router.ordering import Wait
from raftkv.node.router.overload.reply_budget import ReplyBudget
from raftkv.node.router.overload.reply_window import returns_values

# A global is faster to look up than an enum member.
_WRITE: Final = Route.WRITE
_READ: Final = Route.READ
_LOGGED_READ: Final = Route.LOGGED_READ
_QUEUE: Final = Route.QUEUE
_PROCEED: Final = Verdict.PROCEED


class PipelineDispatcher:
    """Dispatches the requests of all connections of a node.

    Args:
        checks: decide whether a request proceeds, waits or is refused.
        routes: chooses how a request is executed.
        gate: knows the machine version.
        issuer: takes reads and writes.
        between: logs reads between writes.
        local: takes local commands and transactions.
        blocked: the connections that are in a blocking command.
        draw: returns a random number, for commands that need one.
        size_of: estimates the bytes of a read's reply at the current state.
        reply_budget: holds back the writes that return stored values, and the local commands with long replies.
    """

    def __init__(
        self,
        checks: RequestChecks,
        routes: Routes,
        gate: VersionGate,
        issuer: Issuer,
        between: ReadsBetweenWrites,
        local: LocalDispatcher,
        blocked: Container[Connection],
        draw: Callable[[], int],
        size_of: Callable[[Command], int],
        reply_budget: ReplyBudget,
    ) -> None:
        self.reply_budget = reply_budget
        self.checks = checks
        self._routes = routes
        self.local = local
        self.transactions = local.transactions
        self._sharding = checks.sharding
        self._gate = gate
        self._issuer = issuer
        self._between = between
        self._blocked = blocked
        self._draw = draw
        self._size_of = size_of

    def dispatch(
        self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int
    ) -> Wait | None:
        """Dispatch requests from `pending.position` on. Return what the next one waits for, or None if none is left.

        With `refusal`, reads and writes get that error.
        """
        connection.run_conversions()
        pending.permitted, pending.progressed = 0, False
        end, version = len(pending.requests), self._gate.version
        while (first := pending.position) < end:
            if connection.closing:
                return Wait.CLOSING
            if connection.converting:
                return Wait.CONVERSION
            if connection in self._blocked:
                return Wait.BLOCKED
            if self.reply_budget.is_exhausted and refusal is None and returns_values(pending.requests[first]):
                self.reply_budget.writers[connection] = None
                if connection.ended and connection.order.idle:  # it has probably timed out, and will resend the write
                    connection.close_soon()
                return Wait.REPLY_BUDGET
            verdict = self.checks.check(connection, pending, refusal, version, now_ms)
            if verdict is _PROCEED:
                wait = self._dispatch_checked(connection, pending, refusal or pending.too_new, version, now_ms)
            elif type(verdict) is Wait:
                return verdict
            else:
                pending.position += 1
                wait = None
            if connection.tracks:
                dispatched = pending.requests[first : pending.position]
                self.local.tracking.dispatched(connection, dispatched, admitted=verdict is _PROCEED)
            if wait is not None and pending.position < end:
                return wait
            pending.progressed = True
        return None

    def _dispatch_checked(
        self, connection: Connection, pending: PendingRequests, refusal: Failure | None, version: int, now_ms: int
    ) -> Wait | None:
        """Parse the next request, and carry out the choice of its route."""
        request = pending.requests[pending.position]
        command: Command | Spec
        try:
            if connection.transaction.items is not None:
                command = spec_of(request)  # as in Redis, EXEC reports errors in the arguments
            else:
                if type(request) is LongRequest:
                    command = request.command()
                else:
                    command = parse_request(request, self._draw, connection.database)
                if pending.too_new is not None and (substitute := refused_in_session(command, pending.too_new)):
                    command, refusal = substitute, None
        except Exception as error:
            return self._refuse_unparsed(connection, pending, error)
        choice = self._routes.choose(connection, pending, command, refusal, now_ms)
        if choice is _WRITE or choice is _READ or choice is _LOGGED_READ:
            return self._issue_run(connection, pending, cast("Command", command), choice, version, now_ms)
        if choice is _QUEUE:
            size = pending.sizes[pending.position]
            connection.reply(self.transactions.queue(connection, cast("Spec", command), request, size))
        elif isinstance(choice, Wait):
            _begin_wait(connection, choice)
            return choice
        elif isinstance(choice, Failure):
            connection.transaction.request_refused(request[0].lower())
            connection.reply(choice)
        elif isinstance(command, Spec):
            self.transactions.dispatch_in_multi(connection, command, request, pending.deadline_ms)
        elif choice is Route.BLOCKING:
            return self._block(connection, pending, command, now_ms)
        elif choice is Route.LOCAL:
            short_only = self.reply_budget.is_exhausted and refusal is None
            if not self.local.answer(connection, cast("ConnectionCommand", command), now_ms, short_only=short_only):
                self.reply_budget.writers[connection] = None
                return Wait.REPLY_BUDGET
        else:
            self._issue_local(connection, pending, cast("ConnectionCommand", command), choice, refusal)
        pending.position += 1
        return None

    def _refuse_unparsed(self, connection: Connection, pending: PendingRequests, error: Exception) -> Wait | None:
        """Answer a request that did not parse. A bug in its parser closes the connection, after the earlier replies."""
        if isinstance(error, CommandError):
            request = pending.requests[pending.position]
            connection.reply(self.transactions.refused(connection, request, error))
        elif connection.order.idle:
            self.local.parser_failed(connection, error)
        else:
            return Wait.ANSWERS
        pending.position += 1
        return None

    def _issue_run(
        self, connection: Connection, pending: PendingRequests, first: Command, route: Route, version: int, now_ms: int
    ) -> Wait | None:
        """Issue the run of reads or writes that begins with `first`."""
        requests, position, order = pending.requests, pending.position, connection.order
        run = [first]
        if route is _WRITE or not first.slow:  # a slow read forms a run of its own
            # The run must end with the requests that the user may make, and before a script that has to wait.
            # A write that returns values must not pass the reply budget as part of a run.
            is_single = order.publishes_later or (route is _WRITE and self.reply_budget.is_exhausted)
            end = position + 1 if is_single else pending.permitted
            bounded = position < end
            run, rewritten_bytes = collect_run(
                requests[position:end] if bounded else requests,
                0 if bounded else position,
                first,
                self._draw,
                self._size_of,
                connection.reply_window,
                order.rewritten_bytes if order.logged_out else 0,
                version,
                connection.database,
                partial(self._sharding.passes, connection) if self._sharding.active else None,
            )
            order.run_collected(rewritten_bytes)
        count = len(run)
        if route is _WRITE:
            self._issuer.write(connection, run, pending.sizes[position : position + count], pending.deadline_ms)
        elif route is _READ:
            self._issuer.read(connection, run, pending.deadline_ms)
        elif not (count := self._between.log(connection, pending, run, now_ms)):
            return Wait.WRITES
        if route is not _WRITE:
            connection.open_reads.append(OpenReads(connection.next_ticket - 1, requests[position : position + count]))
        elif connection.open_reads or (count > 1 and len({*map(type, run)}) > 1):
            issued, kinds = requests[position : position + count], [command.kind for command in run]
            connection.open_reads.append(OpenReads(connection.next_ticket - 1, issued, kinds))
        pending.position += count
        return None

    def _block(self, connection: Connection, pending: PendingRequests, command: Command, now_ms: int) -> Wait:
        """Issue a blocking command. Even if it is answered at once, the next request waits for the next flush."""
        blocking, size = cast("Blocking", blocking_in(command)), pending.sizes[pending.position]
        connection.blocking_request = pending.requests[pending.position]
        if blocking.shares:  # it takes nothing
            connection.open_reads.append(OpenReads(connection.next_ticket, [connection.blocking_request]))
        self._issuer.block(connection, command, blocking, size, pending.deadline_ms, now_ms)
        pending.position += 1
        return Wait.BLOCKED

    def _issue_local(
        self,
        connection: Connection,
        pending: PendingRequests,
        command: ConnectionCommand,
        route: Route,
        refusal: Failure | None,
    ) -> None:
        if route is Route.TRANSACTION:
            self.transactions.dispatch(connection, command, pending.deadline_ms)
        elif route is Route.LOCAL_AFTER_READ:
            self.local.answer_after_read(connection, command, pending.deadline_ms)
        else:
            self.local.users.change(connection, cast("UserChange", command), pending.deadline_ms, refusal)


def _begin_wait(connection: Connection, wait: Wait) -> None:
    """Record the waits that affect more than the next request."""
    if wait is Wait.DELIVERY:
        connection.order.delivery_needed()
    elif wait is Wait.CONDITION:
        connection.order.end_cover()
        connection.timed_out = False  # the client asked to wait, so later requests get their full timeout
        if connection.ended:  # it might wait forever, so it is closed, as in Redis
            connection.close_soon()
