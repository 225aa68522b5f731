"""`FrontEnd`: takes the requests of Redis clients, and delivers their replies.

A request whose connection has nothing else in flight takes fast_path.py. All others take pipeline.py, and wait in the
connection's backlog for as long as they must. `flush` ends each loop iteration.

Invariants:

- A connection's commands take effect in order, and their replies are delivered in order.
- Everything that waits is bounded in count and bytes.
- A client connection cannot disturb the apply loop: replies are stored, and only `flush` delivers them.
"""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import Final

from raftkv.kv.replies import Failure
from raftkv.node.router.backup.held_replies import HeldReplies, HoldingConnection
from raftkv.node.router.connection import Connection, PendingRequests
from raftkv.node.router.frontend.blocked_clients import BlockedClients
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.emulation import add_active_times
from raftkv.node.router.frontend.connections import Connections
from raftkv.node.router.frontend.fast_path import FastPath
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.frontend.pipeline import PipelineDispatcher
from raftkv.node.router.frontend.publish_barrier import PublishBarrier
from raftkv.node.router.frontend.stopping import STOPPING, Stopping
from raftkv.node.router.frontend.version_gate import VersionGate
from raftkv.node.router.interfaces import RouterSettings, SingleRequest
from raftkv.node.router.long_requests import MAX_INLINE_ARGUMENTS, LongRequest
from raftkv.node.router.overload.control import OVERLOADED, OverloadControl, is_sheddable, placeholder_for
from raftkv.node.router.overload.departures import ClientSocket
from raftkv.node.router.overload.limits import ARGUMENT_BYTES, SLOW_COMMANDS_PER_ITERATION
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.overload.reply_window import ReplyWindow, returns_values
from raftkv.node.router.replicated.requests import REBUILDING, ReplicatedRequests
from raftkv.node.router.slow_log import abbreviated

_NAME_BYTES: Final = 64
"""The longest command name kept for CLIENT LIST. No real name is this long."""

_VERY_LARGE_BYTES: Final = 4 << 20
"""A request or transaction of this size is copied for so long that the event loop pauses noticeably."""

_KEPT_BYTES: Final = 4 << 10
"""A longer request is abbreviated before it is kept for the slow log."""


class FrontEnd:
    """The Redis front end of one node.

    Args:
        settings: limits and timeouts.
        context: the parts that it shares with the local commands.
        connections: the client connections.
        requests: replicates the reads and writes.
        overload: holds the memory budget.
        budget: limits the work of one loop iteration.
        blocked: tracks the clients that are in a blocking command.
        gate: holds back commands that the cluster's machine version does not know.
        issuer: makes the attempts of blocking commands.
        barrier: orders published messages after acknowledged writes.
        fast_path, dispatcher: dispatch single requests, and all others.
        wake: asks for a `flush` soon.
    """

    def __init__(
        self,
        settings: RouterSettings,
        context: CommandContext,
        connections: Connections,
        requests: ReplicatedRequests,
        overload: OverloadControl,
        budget: LoopBudget,
        blocked: BlockedClients,
        gate: VersionGate,
        issuer: Issuer,
        barrier: PublishBarrier,
        fast_path: FastPath,
        dispatcher: PipelineDispatcher,
        wake: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._replica = context.replica
        self._monitors = context.monitors
        self._scripts = context.scripts
        self._pubsub = context.pubsub
        self._tracking = context.tracking
        self._features = (
            context.pubsub,
            context.users,
            context.scripts,
            context.sharding,
            context.tracking,
            context.backup_waits,
        )
        self.delayed = context.delayed
        self.statistics = context.statistics
        self.connections = connections
        self._requests = requests
        self.overload = overload
        self._budget = budget
        self.blocked = blocked
        self.gate = gate
        self._issuer = issuer
        self.fast_path = fast_path
        self.dispatcher = dispatcher
        self._barrier = barrier
        self._wake = wake
        self._stopping: Stopping | None = None
        self.held_replies = (
            HeldReplies(settings, requests.reads.executor, requests.writes.abandoned) if settings.take_over else None
        )
        self._held_bytes = 0  # by all transactions, at the last tick
        self.on_large_request: Callable[[], None] = lambda: None
        """Called while a very large request or transaction arrives."""
        connections.on_close.append(self._forget)

    # Requests.

    def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        """Take the next requests of a connection. Each is a non-empty list of arguments."""
        if len(requests) == 1:
            self.submit_each([(connection_id, requests[0])], now_ms)
        elif requests:
            if self.overload.writes.timed is not None:
                self.overload.writes.note_requests([connection_id])
            self._submit(connection_id, requests, now_ms)

    def submit_each(self, requests: Sequence[SingleRequest], now_ms: int) -> None:
        """Take one request from each of several connections, on the fast path where possible."""
        general = self._stopping or self._monitors.watching or self._scripts.is_busy(now_ms)
        others = (
            requests
            if general or self.dispatcher.reply_budget.is_exhausted
            else self.fast_path.dispatch(requests, now_ms)
        )
        if self.overload.writes.timed is not None:
            self.overload.writes.note_requests(connection_id for connection_id, _ in requests)
        for connection_id, request in others:
            self._submit(connection_id, [request], now_ms)

    def _submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        """Charge `requests` to the memory budget, and dispatch them or add them to the connection's backlog."""
        connection = self.connections.by_id.get(connection_id)
        if connection is None or connection.closing or connection.closed:
            return
        if self._stopping is not None and not self._stopping.accepts(connection, requests):
            return
        if self._monitors.watching:
            self._monitors.show(connection, requests)
        connection.command = requests[-1][0][:_NAME_BYTES]
        connection.is_pipelining = connection.in_flight > 0 or len(requests) > 1
        connection.leave_fast_path()
        if self._settings.emulates_redis and any(request[0].lower() == b"xinfo" for request in requests):
            connection.has_xinfo = True
        if len(requests) == 1:  # as on a shared connection; the comprehensions would take three times as long
            sizes = [sum(map(len, requests[0]))]
            memory = [sizes[0] + ARGUMENT_BYTES * len(requests[0])]
        else:
            sizes = [sum(map(len, request)) for request in requests]
            memory = [size + ARGUMENT_BYTES * len(request) for size, request in zip(sizes, requests, strict=True)]
        count, total = len(sizes), sum(memory)
        kept: Sequence[Sequence[bytes]] = requests
        if total > _KEPT_BYTES and max(memory) > _KEPT_BYTES:
            kept = [abbreviated(one) if size > _KEPT_BYTES else one for one, size in zip(requests, memory, strict=True)]
            requests = [LongRequest(one) if len(one) > MAX_INLINE_ARGUMENTS else one for one in requests]
            if max(memory) > _VERY_LARGE_BYTES or LongRequest in map(type, requests):
                self.on_large_request()
        self.statistics.arrived(connection.arrivals, kept, now_ms)
        deadline_ms = now_ms + self._settings.timeout_ms
        if connection.held_since_ms is not None:
            stalled = self._requests.writes.stalled_after(connection.held_since_ms)
            if stalled or self._requests.outage(now_ms) is not None:  # load did not cause its wait, so that counts
                deadline_ms = connection.held_since_ms + self._settings.timeout_ms
            connection.held_since_ms = None
        sheddable = is_sheddable(connection.command, connection.safety)
        refusal = None if self.overload.has_capacity(count, total, sheddable=sheddable) else OVERLOADED
        if refusal is not None and (connection.backlog or not connection.order.idle):
            for arrival in islice(reversed(connection.arrivals), count):  # refused requests must hold no memory
                arrival.requests = ()
            self.overload.charge(connection, [0] * count, 0)
            connection.backlog.append(
                PendingRequests(list(map(placeholder_for, requests)), [0] * count, deadline_ms, 0, refusal)
            )
            return
        self.overload.charge(connection, memory, total)
        pending = PendingRequests(requests, sizes, deadline_ms, 0, refusal)
        if connection.backlog or connection.output_full:
            connection.backlog.append(pending)
            if connection.order.awaits_arrival:
                connection.order.request_arrived()
                connection.mark_dirty()
            return
        wait = self.dispatcher.dispatch(connection, pending, self._refusal(connection) or refusal, now_ms)
        if wait is not None and not connection.closing:
            connection.backlog.append(pending)

    def _refusal(self, connection: Connection) -> Failure | None:
        """Return the error for all reads and writes of `connection`, if this node cannot serve any."""
        if self._stopping is not None and not self._stopping.serves(connection):
            return STOPPING
        return None if self._replica.ready_to_serve else REBUILDING

    def _dispatch_backlog(self, connection: Connection, now_ms: int) -> None:
        """Dispatch requests from the connection's backlog until one has to wait."""
        while connection.backlog and not connection.closing and (self._stopping or not connection.output_full):
            pending = connection.backlog[0]
            if not connection.timed_out:  # the timeout starts when the previous request is answered
                pending.deadline_ms = now_ms + self._settings.timeout_ms
            late = self._requests.unsent if pending.deadline_ms <= now_ms else None
            refusal = self._refusal(connection) or pending.refusal or late
            wait = self.dispatcher.dispatch(connection, pending, refusal, now_ms)
            if wait is not None:
                return
            connection.backlog.pop(0)

    # The end of a loop iteration.

    def flush(self, now_ms: int) -> None:
        """Execute ready reads, dispatch backlogs, send writes and the read index request, and deliver replies."""
        dirty, budget, fast_path = self.connections.dirty, self._budget, self.fast_path
        if self._pubsub.backlog.steps or self._pubsub.backlog.parts or self._pubsub.held.frames:
            self._pubsub.resume()
        if self._tracking.outbox.messages or self._tracking.backlog.jobs:
            self._deliver_invalidations(now_ms)
        if not (dirty or self.overload.commands) and self._at_rest:
            return
        budget.left = SLOW_COMMANDS_PER_ITERATION
        if self.delayed.held or self.delayed.keys.done:
            self.delayed.poll(now_ms)
        if self.dispatcher.reply_budget.writers and self.dispatcher.reply_budget.resume_writer():
            self._wake()
        self._requests.serve(now_ms)
        while True:
            for connection in dirty:  # the list grows when a dispatched request is answered at once
                connection.clear_dirty()
                if connection.converting:
                    connection.run_conversions()
                if connection.backlog:
                    self._dispatch_backlog(connection, now_ms)
            dispatched = len(dirty)
            if self.blocked.woken:
                for waiter in self.blocked.take_woken():
                    self._issuer.attempt(waiter, now_ms + self._settings.timeout_ms)
            self._requests.send(now_ms)
            if fast_path.answered:
                fast_path.deliver(now_ms)
            if dirty:
                self._deliver_dirty(dispatched, now_ms)
            if not dirty:
                break
        # Closing a connection in this flush may have woken or answered others.
        if budget.postponed or self.blocked.woken or fast_path.answered:
            budget.resume_postponed()
            self._wake()

    def flush_reads(self, now_ms: int) -> bool:
        """Do only the part of `flush` that answers reads on the fast path. Return whether that has left nothing to do.

        It does nothing if the next read index or an invalidation should leave before those replies.
        """
        reads, tracking = self._requests.reads, self._tracking
        if reads.indexes.is_asking or tracking.outbox.messages or tracking.backlog.jobs:
            return False
        reads.serve(now_ms)
        self.fast_path.deliver(now_ms)
        return not (self.overload.commands or self.connections.dirty or self.blocked.woken)

    @property
    def _at_rest(self) -> bool:
        """Whether `flush` has nothing to do besides requests in flight, not even a per-iteration budget to renew."""
        waiting = self.blocked.woken or self.delayed.held or self.delayed.keys.done or self._budget.postponed
        return not waiting and self._budget.left == SLOW_COMMANDS_PER_ITERATION and self._requests.at_rest

    def _deliver_invalidations(self, now_ms: int) -> None:
        """Deliver invalidations before other connections' replies, since a pool writes and caches on different ones."""
        for connection in self._tracking.resume():
            if not connection.closed:
                self._deliver(connection, now_ms)

    def _deliver_dirty(self, dispatched: int, now_ms: int) -> None:
        """Deliver the replies of the dirty connections, of which the first `dispatched` have been dispatched.

        Those that may be able to dispatch more stay dirty.
        """
        dirty = self.connections.dirty
        later: list[Connection] = []
        # The list grows: delivering an EXEC reply runs its local commands, which may unblock others.
        for connection in dirty:
            connection.clear_dirty()
            if connection.closed:
                connection.run_conversions()
            else:
                self._deliver(connection, now_ms)
            if connection.order.awaits_delivery:
                connection.order.replies_delivered()
                later.append(connection)
        later += dirty[dispatched:]
        dirty.clear()
        for connection in later:
            if connection.backlog:
                connection.mark_dirty()

    def _deliver(self, connection: Connection, now_ms: int) -> None:
        replies, size = connection.deliverable()
        self.overload.release(len(replies), size)
        self.statistics.answered(connection, replies, now_ms)
        if connection.muted:
            replies = connection.mute(replies)
        if connection.has_xinfo:
            add_active_times(replies)
            connection.has_xinfo = connection.in_flight > 0 or connection.transaction.items is not None
        if connection.tracks:
            self._tracking.delivering(connection)
        if self._stopping is not None:
            self._stopping.delivering(connection, replies)
        close = connection.closing
        pushes = connection.take_pushes(replies) if connection.pushes else 0
        if replies or close:
            self.connections.send_replies(connection, replies, close, pushes)
        if close:
            self.connections.close(connection)

    # Connections.

    def open(self, connection_id: int, address: str, socket: ClientSocket | None = None) -> Connection:
        """Register a new connection, and return its state for the server to read."""
        connections, transaction = self.connections, self.dispatcher.transactions.open()
        window = ReplyWindow(self._settings.reply_window_bytes)
        create = Connection if self.held_replies is None else partial(HoldingConnection, self.held_replies)
        connection = create(connection_id, address, connections.dirty, self.fast_path.answered, transaction, window)
        connections.by_id[connection_id] = connection
        if socket is not None:
            self.overload.departures.opened(connection_id, socket)
        for feature in self._features:
            feature.connection_opened(connection)
        return connection

    def opened_at_sentinel(self, connection_id: int) -> None:
        """Note that a new connection came to the Sentinel address."""
        self.connections.by_id[connection_id].at_sentinel = True

    def closed(self, connection_id: int) -> None:
        """Forget a closed connection. Its unsent writes are dropped; the others continue."""
        connection = self.connections.by_id.get(connection_id)
        if connection is not None and self._barrier.release(connection):  # a publisher need not await its reply
            self._dispatch_backlog(connection, self._settings.started_ms(connection.backlog[0].deadline_ms))
        connection = self.connections.by_id.pop(connection_id, None)
        if connection is not None:
            self.connections.close(connection)

    def _forget(self, connection: Connection) -> None:
        self.overload.forget(connection)
        if connection.order.logged_out:
            self._hung_up(connection)
        self._requests.reads.latest.pop(connection, None)
        self.delayed.forget(connection)
        self._barrier.forget(connection)
        for feature in self._features:
            feature.connection_closed(connection)
        self._monitors.forget(connection)
        self.blocked.forget(connection)

    def _hung_up(self, connection: Connection) -> None:
        self._requests.writes.client_gone(connection.id)
        if isinstance(connection, HoldingConnection):
            connection.abandon_scripts()

    def ended(self, connection_id: int) -> None:
        """Handle a half-close. Earlier requests are still answered, unless one of them may wait forever."""
        connection = self.connections.by_id.get(connection_id)
        if connection is not None:
            self.blocked.client_ended(connection)
            if connection.in_flight:
                self._hung_up(connection)
            if self.delayed.holds(connection_id):
                connection.close_soon()
            elif connection in self.dispatcher.reply_budget.writers:
                connection.mark_dirty()

    def unblock(self, connection_id: int, *, error: bool) -> bool:
        """End a connection's wait, with an error or as a timeout. Return whether it was waiting."""
        connection = self.connections.by_id.get(connection_id)
        if connection is None:
            return False
        return self.blocked.unblock(connection, error=error) or self.delayed.unblock(connection_id, error=error)

    def must_deliver(self, connection_id: int) -> bool:
        """Return whether the connection's unsent replies may be the only copy of popped values."""
        connection = self.connections.by_id.get(connection_id)
        if connection is None:
            return False
        last = connection.command.lower()  # the fast path does not use the window
        return connection.reply_window.used or last == b"raftkv.once" or returns_values([last])

    # Backpressure.

    def request_allowance(self, connection_id: int) -> int:
        """Return how many more requests the server may submit for a connection."""
        connection = self.connections.by_id.get(connection_id)
        return 0 if connection is None else self.overload.request_allowance(connection)

    def busy(self) -> bool:
        """Return whether the write path is saturated, so that more requests would only queue."""
        return self.overload.is_saturated(*self._requests.writes.unanswered())

    def held_back(self, connection_id: int, now_ms: int) -> None:
        """Note that the server is not reading a connection, so that its silence does not make it idle."""
        connection = self.connections.by_id.get(connection_id)
        if connection is not None:
            connection.transaction.active_ms = now_ms
            if connection.held_since_ms is None:
                connection.held_since_ms = now_ms

    def sheds(self, connection_id: int, name: bytes, size: int, now_ms: int, *, must_wait: bool) -> bool:
        """Return whether the command `name` of about `size` bytes, which has begun to arrive, is rejected for overload.

        The server then need not parse it, and submits `SKIPPED` in its place. Only a sheddable write is
        rejected: by admission control, or if the rest of it `must_wait` for memory.
        """
        if size > _VERY_LARGE_BYTES:
            self.on_large_request()
        connection = self.connections.by_id.get(connection_id)
        if connection is None or not is_sheddable(name, connection.safety):
            return False
        return must_wait or self.overload.writes.sheds(connection_id, size, now_ms + self._settings.timeout_ms)

    def output_full(self, connection_id: int) -> None:
        """Dispatch and read nothing more for a client with too many unread replies, until `output_drained`."""
        connection = self.connections.by_id.get(connection_id)
        if connection is not None:
            connection.output_full = True
            connection.fast_path_ok = False

    def output_drained(self, connection_id: int) -> None:
        """Resume after `output_full`."""
        connection = self.connections.by_id.get(connection_id)
        if connection is not None:
            connection.output_full = False
            connection.mark_dirty()
            self._wake()

    # Leader changes, timers and shutdown.

    def lead_ended(self) -> None:
        """Note which writes under RAFTKV.ACK leader may be lost, because this node's term as leader has ended."""
        self._barrier.lead_ended()
        for connection in self.connections.by_id.values():
            if connection.logged_index > self._replica.applied_index:
                connection.lost_term = connection.logged_term
                self.delayed.unblock(connection.id, error=False)  # a pending WAIT fails at once

    def tick(self, now_ms: int) -> None:
        """Do the periodic work, and end the requests that have waited for too long."""
        self.overload.tick(now_ms)
        held_bytes, self._held_bytes = self._held_bytes, self.dispatcher.transactions.quota.totals.held_bytes
        if self._held_bytes > max(held_bytes, _VERY_LARGE_BYTES):
            self.on_large_request()
        self.statistics.tick()
        self.dispatcher.local.commands.rates.tick(now_ms)
        self._requests.expire(now_ms, clients_wait=self.overload.commands != 0)
        if self.held_replies is not None:
            self.held_replies.tick(now_ms)
        if self.dispatcher.reply_budget.is_exhausted:
            for connection_id in self._requests.writes.awaiting_reply_budget():
                if (connection := self.connections.by_id.get(connection_id)) is not None and connection.ended:
                    connection.close_soon()  # it has probably timed out, and would lose what its write pops
        self.gate.wake()
        self._barrier.tick(now_ms)
        outage = self._requests.outage(now_ms)
        self.dispatcher.transactions.quota.tick(now_ms, outage)
        if outage is not None:
            self.blocked.end_all(outage)
        self.blocked.expire(now_ms)  # last, or a client that polls with short timeouts would never see the error

    def refuse_waiting(self) -> None:
        """End a drain that takes too long: refuse the reads, and the writes that have not left this node."""
        self._requests.writes.fail_queued(STOPPING)
        self._requests.reads.fail_all(STOPPING)
        if self.held_replies is not None:
            self.held_replies.fail_all("this node is stopping, and its backup has not answered")

    def fenced(self, reason: str, now_ms: int) -> bool:
        """Answer the requests in flight with `reason`, because another instance has taken over. No flush may follow.

        Return whether applied writes remain for `settle`. Further calls enforce their timeouts.
        """
        if self.held_replies is not None:
            self.held_replies.fenced(reason, now_ms)
        holds_writes = False
        for connection in list(self.connections.by_id.values()):
            if isinstance(connection, HoldingConnection) and not connection.closed:
                holds_writes |= connection.holds_replies
                connection.closing = not connection.holds_replies
                if connection.closing:
                    connection.fail_in_flight(reason)
                self._deliver(connection, now_ms)
                connection.closing = True  # it takes no further request
        return holds_writes

    def settle(self, reason: str, restored: int | None, now_ms: int) -> None:
        """Answer what `fenced` has left. `restored` is the last entry that the successor has, or None if that is unknown."""
        if self.held_replies is not None:
            if restored is None:
                self.held_replies.fail_all(reason)
            else:
                self.held_replies.settle(reason, restored)
        self.fenced(reason, now_ms)

    def stop_serving(self) -> None:
        """Execute no further reads and writes after a drain, because their replies might never be delivered."""
        if self._stopping is not None:
            self._stopping.stop_serving()
            self._close_idle(self._stopping)

    def _close_idle(self, stopping: Stopping) -> None:
        for connection in list(filter(stopping.closes_idle, self.connections.by_id.values())):
            self.connections.disconnect(connection)

    def drain(self, elapsed_ms: int = 0) -> bool:
        """Advance a graceful shutdown that began `elapsed_ms` ago. Return True once all replies have been delivered."""
        first = self._stopping is None
        if self._stopping is None:
            self._stopping = Stopping(self.connections.by_id.values(), self.overload.departures.socket_of)
            self.delayed.release()
            self.blocked.refusal = STOPPING
            self.blocked.end_all(STOPPING)
        self._stopping.poll(elapsed_ms)
        if (first and self._replica.leader is None) or self.overload.has_backlog():
            self._stopping.stop_serving()
        if first or not self._stopping.is_lingering:  # a request that it serves meanwhile may wait
            self._requests.fail_hopeless(STOPPING, writes=first)
        for connection in self.connections.by_id.values():
            if connection.output_full or connection in self.dispatcher.reply_budget.writers:
                connection.mark_dirty()
        self._close_idle(self._stopping)
        return self.overload.commands == 0 and not self._requests.writes.awaited and self._stopping.is_done
