"""Chooses the route of a connection's next request, or names what it must wait for. `Routes.choose` has the table.

The request has passed checks.py, and pipeline.py carries the choice out. Choosing issues and answers nothing, but it may
begin a wait, such as the timer of WAIT. Whatever ends a wait marks the connection dirty, and the choice is made again.
"""

import enum
from typing import Final, cast

from raftkv.kv.command import Command, ConnectionCommand, Kind, Spec, UserChange
from raftkv.kv.replies import CommandError, Failure
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.frontend.blocked_clients import blocking_in
from raftkv.node.router.frontend.commands.backup import waits_for_read
from raftkv.node.router.frontend.commands.client import changes_replies, is_caching
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.frontend.local_dispatch import INDEPENDENT
from raftkv.node.router.frontend.publish_barrier import PublishBarrier
from raftkv.node.router.frontend.reads_between import ReadsBetweenWrites
from raftkv.node.router.frontend.transaction_quota import WAIT as NO_MEMORY
from raftkv.node.router.frontend.transactions import ABORTED, Transactions, needs_log, publishes
from raftkv.node.router.frontend.transactions import NAMES as TRANSACTION_NAMES
from raftkv.node.router.ordering import Wait
from raftkv.node.router.overload.departures import ABANDONED
from raftkv.node.router.pubsub.feature import PUBLISHING, SUBSCRIBING


class Route(enum.Enum):
    """How a request is executed. See `Routes.choose`."""

    WRITE = enum.auto()
    BLOCKING = enum.auto()
    READ = enum.auto()
    LOGGED_READ = enum.auto()
    LOCAL = enum.auto()
    LOCAL_AFTER_READ = enum.auto()
    USER_CHANGE = enum.auto()
    TRANSACTION = enum.auto()
    QUEUE = enum.auto()


Choice = Route | Wait | Failure
"""A `Failure` refuses the request."""

# A global is faster to look up than an enum member.
_WRITE: Final = Kind.WRITE
_READ: Final = Kind.READ


class Routes:
    """Routes the requests of all connections of a node.

    Args:
        context: the parts that local commands wait for.
        issuer: knows whether the log is congested, and whose writes were dropped.
        between: decides which reads are worth logging.
        transactions: knows the limits of a transaction.
        barrier: orders published messages after acknowledged writes.
    """

    def __init__(
        self,
        context: CommandContext,
        issuer: Issuer,
        between: ReadsBetweenWrites,
        transactions: Transactions,
        barrier: PublishBarrier,
    ) -> None:
        self._replica = context.replica
        self._delayed = context.delayed
        self._sentinel = context.sentinel
        self._issuer = issuer
        self._between = between
        self._transactions = transactions
        self._barrier = barrier

    def choose(
        self,
        connection: Connection,
        pending: PendingRequests,
        command: Command | Spec,
        refusal: Failure | None,
        now_ms: int,
    ) -> Choice:
        """Return the route of the request at `pending.position`, its reason to wait, or its error.

        After MULTI, `command` is only the request's `Spec`. `refusal` fails whatever reads or writes.
        After a dropped write (overload/departures.py), local commands fail here, and writes in admission control.

        ::

            request                           route             may wait for
            --------------------------------  ----------------  ------------------------------------------------
            a write                           WRITE             READS, WRITE_LIMIT
            BLPOP, XREAD BLOCK and the like   BLOCKING          the same; the next request waits as BLOCKED
            a read                            READ              WRITES; at the local level also READS
            a short read between two writes   LOGGED_READ       WRITES, if its estimate turns out too high
            PING, ECHO, SELECT                LOCAL             ANSWERS, unless `Issuer.may_overlap`
            CLIENT CACHING                    LOCAL             nothing
            SUBSCRIBE, UNSUBSCRIBE            LOCAL             ANSWERS, but not for other confirmations
            PUBLISH                           LOCAL             ANSWERS, PUBLISH_BARRIER
              after RAFTKV.ACK leader         LOCAL_AFTER_READ  the same
            the start of a backup, a purge    LOCAL_AFTER_READ  ANSWERS
            ACL SETUSER, ACL DELUSER          USER_CHANGE       ANSWERS; the next request waits for its OUTCOME
            HELLO, RESET, CLIENT REPLY        LOCAL             ANSWERS, DELIVERY
            WAIT, DEBUG SLEEP, INFO           LOCAL             ANSWERS, CONDITION
            RAFTKV.WAITBACKUP                 LOCAL             the same
            SENTINEL                          LOCAL             ANSWERS, ELECTION
            any other local command           LOCAL             ANSWERS
            MULTI, DISCARD, UNWATCH           TRANSACTION       nothing
            WATCH                             TRANSACTION       MEMORY, and what a read waits for
            a command after MULTI             QUEUE             MEMORY
            EXEC                              TRANSACTION       what a write waits for
              of local commands only          TRANSACTION       also ANSWERS, PUBLISH_BARRIER
            QUIT or RESET after MULTI         TRANSACTION       ANSWERS; RESET also DELIVERY

        WRITE, READ and LOGGED_READ take a whole run of requests (pipeline_batching.py). So a linearizable GET is
        answered in one of six ways:

        ::

            way         route        when                                                  decided in
            ----------  -----------  ----------------------------------------------------  --------------------
            fast path   none         nothing else is in flight; it gets a read index       fast_path.py
            read index  READ         no other row applies                                  here
            covered     READ         an applied write was issued after the read arrived    ordering.py
            point read  WRITE        it arrived together with the writes on both sides     reads_between.py
            ShortRead   LOGGED_READ  a write is in flight, and another follows             reads_between.py
            withdrawn   LOGGED_READ  a ShortRead was too long; it gets a read index        logged_reads.py
        """
        if isinstance(command, Spec):
            return self._after_multi(connection, pending, command, refusal)
        if command.kind is _WRITE:
            route = Route.WRITE if blocking_in(command) is None else Route.BLOCKING
            return refusal or connection.order.write_wait() or route
        if command.kind is _READ:
            if refusal is not None:
                return refusal
            wait = connection.order.read_wait(is_local=connection.readonly)
            if wait is None:
                return Route.READ
            return Route.LOGGED_READ if self._between.may_log(connection, pending, now_ms) else wait
        return self._local(connection, pending, cast("ConnectionCommand", command), refusal, now_ms)

    # Local commands.

    def _local(
        self,
        connection: Connection,
        pending: PendingRequests,
        command: ConnectionCommand,
        refusal: Failure | None,
        now_ms: int,
    ) -> Choice:
        name = command.name
        if name in TRANSACTION_NAMES:
            return self._watch(connection, command, refusal) if name == "watch" else Route.TRANSACTION
        if not (connection.order.idle or self._may_overtake(connection, command)):
            return Wait.ANSWERS
        if self._issuer.has_dropped_write(connection) and not _is_never_dropped(command):
            return ABANDONED
        if name in PUBLISHING:
            if refusal is None and not self._barrier.passes(connection, pending.deadline_ms):
                return Wait.PUBLISH_BARRIER
            if connection.logged_index > self._replica.applied_index:  # an acknowledged write is not applied yet
                return refusal or Route.LOCAL_AFTER_READ
        if type(command) is UserChange:
            return Route.USER_CHANGE  # even if it is refused, for the audit trail
        if waits_for_read(command):
            return refusal or Route.LOCAL_AFTER_READ
        if not connection.delivered and changes_replies(command):
            return Wait.DELIVERY
        if name == "sentinel" and refusal is None and self._sentinel.must_wait(connection, command, now_ms):
            return Wait.ELECTION
        try:
            return Route.LOCAL if self._delayed.may_answer(connection, command, now_ms) else Wait.CONDITION
        except CommandError as error:
            return error.failure

    def _may_overtake(self, connection: Connection, command: ConnectionCommand) -> bool:
        """Return whether a local command may be executed before the earlier requests are answered."""
        if command.name in INDEPENDENT:
            return self._issuer.may_overlap(connection)
        if command.name in SUBSCRIBING:  # clients publish without waiting for the confirmations
            return connection.order.only_confirms
        return connection.tracks and is_caching(command)  # it concerns only the next request

    # Transactions.

    def _watch(self, connection: Connection, command: ConnectionCommand, refusal: Failure | None) -> Choice:
        refusal = refusal or self._transactions.check_watch(connection, command.args)
        if refusal is NO_MEMORY:
            return Wait.MEMORY
        return refusal or connection.order.read_wait(is_local=connection.readonly) or Route.TRANSACTION

    def _after_multi(
        self, connection: Connection, pending: PendingRequests, spec: Spec, refusal: Failure | None
    ) -> Choice:
        match spec.name:
            case "exec":
                if connection.transaction.aborted:
                    return ABORTED
                return refusal or self._exec(connection, pending.deadline_ms)
            case "discard" | "multi" | "watch":
                return Route.TRANSACTION
            case "quit" | "reset":
                if not connection.order.idle:
                    return Wait.ANSWERS
                return Wait.DELIVERY if spec.name == "reset" and not connection.delivered else Route.TRANSACTION
        request, size = pending.requests[pending.position], pending.sizes[pending.position]
        refusal = refusal or self._transactions.check_queue(connection, spec, request, size)
        if refusal is NO_MEMORY:
            return Wait.MEMORY
        return refusal or Route.QUEUE

    def _exec(self, connection: Connection, deadline_ms: int) -> Choice:
        if (wait := connection.order.write_wait()) is not None:  # this includes the reads of WATCH
            return wait
        connection.run_conversions()  # record the revisions from a WATCH that a local read answered at once
        if connection.transaction.watch_lost or needs_log(connection):
            return Route.TRANSACTION
        if not connection.order.idle:
            return Wait.ANSWERS
        if self._issuer.has_dropped_write(connection):
            return ABANDONED
        if publishes(connection.transaction.items or ()) and not self._barrier.passes(connection, deadline_ms):
            return Wait.PUBLISH_BARRIER
        return Route.TRANSACTION


def _is_never_dropped(command: ConnectionCommand) -> bool:
    """Return whether a client that has half-closed may need `command` to interpret its replies, or to find their end."""
    return command.name in INDEPENDENT or command.name == "quit" or changes_replies(command)
