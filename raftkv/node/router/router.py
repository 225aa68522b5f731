"""`Router`: the one object through which a node reaches this package. It passes each event to the parts that need it.

The router is pure: it has no sockets, threads or clocks. Times are monotonic milliseconds that the caller passes in,
and replies and peer messages leave through callbacks. The caller invokes `flush` once after all input of a loop
iteration. That is when writes are proposed or forwarded, a read index is requested, and replies are delivered.

Invariant: an acknowledged write was applied exactly once. CLUSTERDOWN and OVERLOADED mean that a request certainly did
not happen; UNCERTAIN means that it may have.
"""

from collections.abc import Sequence

from raftkv.kv.scripts.interpreter import Interpreter
from raftkv.kv.sessions import SessionBatchReplies
from raftkv.node.router.feature import Feature
from raftkv.node.router.frontend.blocked_clients import Watched
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.info import Counts
from raftkv.node.router.frontend.front_end import FrontEnd
from raftkv.node.router.interfaces import BackupInterface, RunInBackground
from raftkv.node.router.replicated.requests import ReplicatedRequests
from raftkv.raft.ready import RoleChange
from raftkv.raft.types import Index, NodeId


class Router:
    """The request router of one node. `node.assembly.RouterAssembly` constructs it.

    Args:
        front_end: takes the requests of clients, and delivers their replies.
        requests: replicates the reads and writes.
        context: holds the replica and the features.
    """

    def __init__(self, front_end: FrontEnd, requests: ReplicatedRequests, context: CommandContext) -> None:
        self.front_end = front_end
        self.requests = requests
        self.pubsub, self.users, self.scripts = context.pubsub, context.users, context.scripts
        self._sharding = context.sharding
        self.tracking = context.tracking
        self.backup_waits = context.backup_waits
        self._held_replies = front_end.held_replies
        self._features: tuple[Feature, ...] = (
            self.users,
            self.pubsub,
            self.scripts,
            self._sharding,
            self.tracking,
            self.backup_waits,
        )
        self._receivers: dict[type, Feature] = {
            kind: feature for feature in self._features for kind in feature.peer_messages
        }
        self._replica = context.replica
        self._sentinel = context.sentinel
        self.access = self.users.access
        self.statistics = front_end.statistics

        # Calls that concern only one part go straight to it, and are documented there.
        self.open = front_end.open
        self.opened_at_sentinel = front_end.opened_at_sentinel
        self.submit = front_end.submit
        self.submit_each = front_end.submit_each
        self.flush = front_end.flush if self._held_replies is None else self._flush_and_confirm
        self.flush_reads = front_end.flush_reads
        self.fenced = front_end.fenced
        self.settle = front_end.settle
        self.ended = front_end.ended
        self.closed = front_end.closed
        self.must_deliver = front_end.must_deliver
        self.request_allowance = front_end.request_allowance
        self.busy = front_end.busy
        self.has_backlog = front_end.overload.has_backlog
        self.departures = front_end.overload.departures
        self.held_back = front_end.held_back
        self.sheds = front_end.sheds
        self.reply_budget = requests.reads.executor.reply_budget
        self.output_full = front_end.output_full
        self.output_drained = front_end.output_drained
        self.drain = front_end.drain
        self.refuse_waiting = front_end.refuse_waiting
        self.appended = requests.appended
        self.read_index_confirmed = requests.reads.indexes.read_index_confirmed
        self.published = self.pubsub.deliver_many
        self.scripts_published = self.pubsub.deliver_from_scripts

    def parse_in(self, background: RunInBackground) -> None:
        """Parse long requests with `background`, which must schedule a `flush` afterwards."""
        self.front_end.dispatcher.checks.background = background

    def run_scripts_in(self, interpreter: Interpreter, background: RunInBackground) -> None:
        """Give this node the means to run scripts while it leads. `background` must schedule a `flush` afterwards."""
        self.scripts.dry_runs.attach(interpreter, background)

    def watch(self, watched: Watched) -> None:
        """Register callbacks for when keys may have gained elements."""
        self.front_end.blocked.watched = watched

    def tick(self, now_ms: int) -> None:
        """Enforce deadlines, retry stalled requests, and on the leader propose the empty batches that are due."""
        for feature in self._features:
            feature.tick(now_ms)
        self.front_end.tick(now_ms)
        self._sentinel.tick(now_ms)
        self.requests.tick(now_ms)

    # The replica.

    def applied(
        self, index: Index, results: list[SessionBatchReplies], now_ms: int, pushed: Sequence[bytes] | None = ()
    ) -> None:
        """Handle the applied entry `index`. `results` are the replies to its session batches.

        `pushed` are the keys that gained elements or lost their stream; None means that all keys were deleted, or
        that the slot map has changed.
        """
        if self.tracking.trackers:  # first, so that a read which has a reply is known to precede the entry
            self.tracking.applied(changes_all=pushed is None)
        self.requests.applied(index, results, now_ms)
        if self.front_end.gate.waiting:
            self.front_end.gate.wake()
        if pushed != ():
            if pushed is None:
                self._sharding.refresh()
            self.users.applied(pushed)
            self.front_end.blocked.pushed(pushed)  # after the replies, so that failed attempts are parked by now

    def role_changed(self, change: RoleChange, now_ms: int) -> None:
        """Handle a change of role, term or known leader."""
        if self.requests.role_changed(change, now_ms):
            self.front_end.lead_ended()
        self._sentinel.tick(now_ms)  # a leader may come and go between two ticks

    def snapshot_installed(self, now_ms: int) -> None:
        """Recover from a snapshot install, which skips entries."""
        self.requests.snapshot_installed(now_ms)
        self.state_replaced()

    def state_replaced(self) -> None:
        """Wake or disconnect the clients that wait for changes, because they may have missed some."""
        self.front_end.blocked.skipped()
        for feature in self._features:
            feature.snapshot_installed()

    # The continuous backup.

    def attach_backup(self, backup: BackupInterface | None) -> None:
        """Let requests wait for `backup`, in place of any earlier one."""
        self.backup_waits.attach(backup)
        if self._held_replies is not None:
            self._held_replies.backup = backup

    def backup_confirmed(self, now_ms: int) -> None:
        """Handle a rise of the backup's `confirmed`. A `flush` must follow."""
        self.backup_waits.confirmed(now_ms)
        if self._held_replies is not None:
            self._held_replies.release_confirmed()

    def _flush_and_confirm(self, now_ms: int) -> None:
        self.front_end.flush(now_ms)
        if self._held_replies is not None:
            self._held_replies.request_confirmation(now_ms)

    @property
    def backup_outage(self) -> str:
        """Why replies are being held, or an empty string. Thread-safe."""
        return "" if self._held_replies is None else self._held_replies.outage

    # Peers.

    def received(self, node: NodeId, message: object, now_ms: int) -> None:
        """Handle a peer message from `node`."""
        self._receivers.get(type(message), self.requests).received(node, message, now_ms)

    def peer_connected(self, node: NodeId) -> None:
        """Handle a new connection to `node`."""
        for feature in self._features:
            feature.peer_connected(node)
        self.requests.peer_connected(node)

    def peer_disconnected(self, node: NodeId) -> None:
        """Handle the loss of the connection to `node`."""
        for feature in self._features:
            feature.peer_disconnected(node)
        self.requests.peer_disconnected(node)

    def peer_refuses_writes(self, node: NodeId, reason: str, room_bytes: int | None = None) -> None:
        """Record which writes `node` would refuse as leader, and why; see `Health`.

        This is called for every health report, so it also shows that `node` is alive.
        """
        self.pubsub.peer_heard(node)
        self.requests.peer_reported(node, reason, room_bytes)

    # Status.

    @property
    def awaits_log(self) -> bool:
        """Whether this node leads, and writes are waiting for its WAL write to finish."""
        return self.requests.awaits_log

    @property
    def awaited_match_index(self) -> Index:
        """The newest index that peers must reach before a client is answered, or 0 (WAIT and RAFTKV.ACK all)."""
        delayed, waits = self.front_end.delayed, self.requests.replication_waits
        return max(delayed.awaited, waits.awaited) if delayed.held or waits.kept else 0

    @property
    def idle(self) -> bool:
        """Whether no request is in flight and every write that was sent has an outcome."""
        return self.front_end.overload.commands == 0 and not self.requests.writes.in_flight

    @property
    def last_reply_error(self) -> Exception | None:
        """The last exception raised while replies were passed to the server. Its connection was closed."""
        return self.front_end.connections.last_reply_error

    def counts(self) -> Counts:
        """Return the counters for INFO and the metrics."""
        local, front_end, requests, pubsub = self._replica.machine.local, self.front_end, self.requests, self.pubsub
        return Counts(
            keyspace_hits=local.lookups - local.misses,
            keyspace_misses=local.misses,
            expired_keys=local.expired,
            clients=len(front_end.connections.by_id),
            blocked=front_end.blocked.waiting + front_end.delayed.count,
            errors=dict(self.statistics.errors),
            commands_processed=self.statistics.processed,
            held=front_end.overload.commands,
            queued=requests.writes.queued,
            in_flight=requests.writes.in_flight,
            reads=requests.reads.in_flight,
            forwarded_bytes=requests.forwarded_bytes,
            refused_frames=requests.refused_frames,
            channels=pubsub.channels,
            patterns=pubsub.patterns,
            messages_dropped=pubsub.dropped,
            messages_missed=pubsub.broadcast.missed,
            subscribers_closed=pubsub.subscribers_closed,
            tracking_clients=len(self.tracking.trackers),
            tracked_keys=len(self.tracking.keys.trackers),
            tracked_items=self.tracking.keys.items,
            tracked_prefixes=len(self.tracking.prefixes.trackers),
        )
