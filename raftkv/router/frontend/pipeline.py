"""Dispatches each connection's requests in order. A request is admitted (admission.py), parsed and issued.

Consecutive writes are issued together (pipeline_batching.py). A read waits until earlier writes are answered, a write
waits for earlier reads, and most local commands wait for both (local_dispatch.py). A short read between two writes
enters the log with them instead (reads_between.py).
"""

from __future__ import annotations

from collections.abc import Callable, Container
from functools import partial
from typing import Final

from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import CommandError, Failure
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.router.connection import Connection, PendingRequests
from raftkv.router.feature import Verdict
from raftkv.router.frontend.admission import Admission
from raftkv.router.frontend.blocked_clients import blocking_in
from raftkv.router.frontend.issuer import Issuer
from raftkv.router.frontend.local_dispatch import LocalDispatcher
from raftkv.router.frontend.pipeline_batching import collect_run
from raftkv.router.frontend.reads_between import ReadsBetweenWrites
from raftkv.router.frontend.version_gate import VersionGate, refused_in_session
from raftkv.router.long_requests import LongRequest

# A global is faster to look up than an enum member.
_CONNECTION: Final = Kind.CONNECTION
_WRITE: Final = Kind.WRITE
_PROCEED: Final = Verdict.PROCEED


class PipelineDispatcher:
    """Dispatches the requests of all connections of a node.

    Args:
        admission: decides whether a request proceeds, waits or is refused.
        gate: knows the machine version, and the replies to commands that are too new for it.
        issuer: takes reads and writes.
        between: logs reads between writes.
        local: takes local commands and transactions.
        blocked: the connections that are in a blocking command.
        draw: returns a random number, for commands that need one.
        size_of: estimates the bytes of a read's reply at the current state.
    """

    def __init__(
        self,
        admission: Admission,
        gate: VersionGate,
        issuer: Issuer,
        between: ReadsBetweenWrites,
        local: LocalDispatcher,
        blocked: Container[Connection],
        draw: Callable[[], int],
        size_of: Callable[[Command], int],
    ) -> None:
        self.admission = admission
        self.local = local
        self.transactions = local.transactions
        self._sharding = admission.sharding
        self._gate = gate
        self._issuer = issuer
        self._between = between
        self._blocked = blocked
        self._draw = draw
        self._size_of = size_of

    def dispatch(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> bool:
        """Dispatch requests from `pending.position` on, until one has to wait. Return whether none is left.

        With `refusal`, reads and writes get that error.
        """
        connection.run_conversions()
        pending.permitted, pending.progressed = 0, False
        end, version = len(pending.requests), self._gate.version
        while pending.position < end and not (
            connection.closing or connection.converting or connection in self._blocked
        ):
            first = pending.position
            verdict = self.admission.admit(connection, pending, refusal, version, now_ms)
            if verdict is _PROCEED:
                count = self._parse_and_issue(connection, pending, refusal, version, now_ms)
            else:
                count = verdict is Verdict.REFUSED
            if connection.tracks:
                dispatched = pending.requests[first : pending.position + count]
                self.local.tracking.dispatched(connection, dispatched, admitted=verdict is _PROCEED)
            if not count:
                break
            pending.position += count
            pending.progressed = True
        return pending.position == end

    def _parse_and_issue(
        self, connection: Connection, pending: PendingRequests, refusal: Failure | None, version: int, now_ms: int
    ) -> int:
        """Dispatch the admitted request, and perhaps some that follow. Return how far to advance; 0 to stop."""
        request, failure = pending.requests[pending.position], refusal or pending.too_new
        if connection.order.publishes_later and request[0][:5].lower().startswith((b"eval", b"fcall")):
            return 0  # a script publishes as it is applied, which would overtake the transaction's messages
        if connection.transaction.items is not None:
            size = pending.sizes[pending.position]
            return self.transactions.dispatch_in_multi(connection, request, size, pending.deadline_ms, failure)
        try:
            if type(request) is LongRequest:
                command = request.command()
            else:
                command = parse_request(request, self._draw, connection.database)
            if version < MACHINE_VERSION and failure is None:
                command = self._gate.rules.rewritten(command)
        except CommandError as error:
            connection.reply(self.transactions.refused(connection, request, error))
            return 1
        except Exception as error:
            return self.local.parser_failed(connection, error)
        if command.kind is _CONNECTION:
            return self.local.dispatch(connection, command, pending, refusal, now_ms)
        if failure is not None:
            substitute = None if pending.too_new is None else refused_in_session(command, failure)
            if substitute is None:
                connection.reply(self._gate.reply_for(command, failure))
                return 1
            command = substitute
        return self._issue(connection, pending, command, version, now_ms)

    def _issue(
        self, connection: Connection, pending: PendingRequests, command: Command, version: int, now_ms: int
    ) -> int:
        """Issue the run that begins with the read or write `command`. Return how far to advance; 0 to stop."""
        requests, position, is_write = pending.requests, pending.position, command.kind is _WRITE
        is_next = connection.order.may_write if is_write else connection.order.may_read(locally=connection.readonly)
        if not is_next and (is_write or not self._between.may_log(connection, pending, now_ms)):
            return 0
        if is_write and (blocking := blocking_in(command)) is not None:
            connection.blocking_request = requests[position]
            self._issuer.block(connection, command, blocking, pending.sizes[position], pending.deadline_ms, now_ms)
            pending.position += 1
            return 0  # even if it was answered at once, the next request waits until that reply is delivered
        run = [command]
        if is_write or not command.slow:  # a slow read forms a run of its own
            # The run must end with the requests that the user may make, and before a script that has to wait.
            end = position + 1 if connection.order.publishes_later else pending.permitted
            bounded = position < end
            run, rewritten_bytes = collect_run(
                requests[position:end] if bounded else requests,
                0 if bounded else position,
                command,
                self._draw,
                self._size_of,
                connection.reply_window,
                connection.order.rewritten_bytes if connection.order.logged_out else 0,
                version,
                connection.database,
                partial(self._sharding.passes, connection) if self._sharding.active else None,
            )
            connection.order.run_collected(rewritten_bytes)
        if not is_next:
            return self._between.log(connection, pending, run, now_ms)
        if is_write:
            self._issuer.write(connection, run, pending.sizes[position : position + len(run)], pending.deadline_ms)
        else:
            self._issuer.read(connection, run, pending.deadline_ms)
        return len(run)
