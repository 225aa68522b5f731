"""The interfaces through which the router uses the rest of the node, and the router's settings.

The replica, the state machine and the server implement them. Tests and the simulator substitute their own.
"""

from collections.abc import Callable, MutableSequence, Sequence
from typing import Any, Protocol

from msgspec import Struct

from raftkv.codec.status import BackupLogReport, ShardStatus
from raftkv.errors import InvalidRequest, InvalidSettings, StorageError
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.apply.local_state import LocalState
from raftkv.kv.batch import Batch, WallOffsets
from raftkv.kv.clocks.wall_clocks import ClockReport
from raftkv.kv.command import Command
from raftkv.kv.limits.size_limits import MAX_ARGUMENTS, MAX_LOG_ENTRY_BYTES, MAX_WRITE_BYTES
from raftkv.kv.replies import Reply
from raftkv.kv.scripts.dry_run import DryRun
from raftkv.kv.shards.state import Group, ShardState
from raftkv.kv.shards.steps import Resume
from raftkv.raft.ready import Role
from raftkv.raft.types import EntryId, Index, NodeId, Term, TermConfirmation

SingleRequest = tuple[int, list[bytes]]
"""A connection id and one request, for the fast path."""

RunInBackground = Callable[[Callable[[], Any], Callable[[Any], None]], None]
"""Runs its first argument off the event loop, then calls the second on the loop with the result or the exception."""


class MachineInterface(Protocol):
    """The key-value state machine, as the router sees it."""

    @property
    def applied_index(self) -> Index:
        """The index of the last applied entry."""

    @property
    def applied_term(self) -> Term:
        """The term of that entry."""

    @property
    def clock_ms(self) -> int:
        """The log's clock: the latest applied timestamp."""

    @property
    def next_expiry_ms(self) -> int | None:
        """The earliest timestamp at which even an empty batch would delete something; None if nothing expires."""

    @property
    def machine_version(self) -> int:
        """The version of the rules in force."""

    @property
    def unique_id(self) -> bytes:
        """The cluster's unique id, or empty."""

    @property
    def offsets(self) -> WallOffsets:
        """The offsets between the wall clocks and the log's clock."""

    @property
    def faults(self) -> MutableSequence[Exception]:
        """Unexpected exceptions that the replica has yet to log."""

    @property
    def notification_flags(self) -> str:
        """The canonical `notify-keyspace-events` in force on this node."""

    @property
    def shards(self) -> ShardState | None:
        """The group's slots; None unless sharding is enabled."""

    local: LocalState
    """This node's counters."""

    read_bytes: int
    """The total bytes of the values that `read` has read."""

    def read(self, command: Command, now_ms: int = 0) -> Reply:
        """Execute a read on the current state. TTLs are computed from `now_ms` if the log's clock is earlier."""

    def read_gets(self, commands: Sequence[Command], max_read_bytes: int) -> list[Reply]:
        """Execute some leading `commands` at once if all are GETs, until `read_bytes` exceeds `max_read_bytes`."""

    def has_overdue_rows(self, clock_ms: int) -> bool:
        """Return whether something that expired before `clock_ms` may not have been deleted yet."""

    def dry_run(self, term: Term, batch: Batch, run: DryRun) -> None:
        """Execute `batch` without changing the state, so that `run` records its scripts. Blocks; use a thread."""

    def session_last(self, session: bytes) -> int | None:
        """Return the last applied sequence number of `session`, or None if the session is unknown."""

    def stored_replies(self, session: bytes, first: int, count: int) -> list[Reply] | None:
        """Return the stored replies to `count` commands from `first` on, or None if any of them is no longer stored."""


class VersionsInterface(Protocol):
    """The machine versions of the cluster."""

    @property
    def current(self) -> int | None:
        """The cluster's version, or None while this node cannot know it."""

    @property
    def raise_is_due(self) -> bool:
        """Whether the next batch would raise the version."""

    @property
    def log_is_known(self) -> bool:
        """Whether this leader has applied every entry of earlier leaders."""

    def batch_version(self) -> int | None:
        """Return the version to put on a batch now, or None if the batch has to wait."""

    def proposed(self, version: int) -> None:
        """Record that this leader has appended a batch of `version`."""

    def obstacles(self, version: int) -> str | None:
        """Describe what an operator must do before the cluster can reach `version`.

        Return None if it has reached it, is about to, or it is too early to know.
        """


class ReplicaInterface(Protocol):
    """The replica, as the router sees it."""

    @property
    def node(self) -> NodeId:
        """The name of this node."""

    @property
    def role(self) -> Role:
        """The node's current role."""

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term, if known."""

    @property
    def term(self) -> Term:
        """The node's term."""

    @property
    def majority(self) -> int:
        """The size of a majority of the voters."""

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt and must not be read."""

    @property
    def applied_index(self) -> Index:
        """The index of the last applied entry."""

    @property
    def peer_match_indexes(self) -> Sequence[Index]:
        """The known match indexes of the other nodes: up to where each has the log on disk."""

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """Return the other voters and standbys that are not known to have the entry `index` on disk."""

    @property
    def log_is_applied(self) -> bool:
        """Whether the state has applied every entry in this node's log."""

    @property
    def computing(self) -> bool:
        """Whether a worker thread is applying an entry."""

    @property
    def appending(self) -> bool:
        """Whether a WAL write is in progress."""

    @property
    def files_lost(self) -> str:
        """Why `propose` refuses all writes for good; otherwise empty."""

    @property
    def growth_limit(self) -> GrowthLimit | None:
        """The limit on writes that may enlarge the state; None if all fit."""

    @property
    def machine(self) -> MachineInterface:
        """The state machine. Installing a snapshot replaces the object."""

    @property
    def versions(self) -> VersionsInterface:
        """The machine versions of the cluster."""

    def propose(self, payload: bytes) -> EntryId:
        """Append a batch to the log. Call this within a loop iteration.

        Raises NotLeader, Busy or Unavailable, and then the entry does not exist.
        """

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Request a read index within a loop iteration. `Router.read_index_confirmed` gets it. Raises NotLeader."""

    def confirm_term(self) -> TermConfirmation | None:
        """Return what this node sends with a read index request, or None if it does not count towards a quorum."""

    def read_index_for(self, node: NodeId, confirmation: TermConfirmation) -> Index | None:
        """Return a read index for only the request that carried `confirmation`, or None if that needs heartbeats."""

    def notify_commit(self, node: NodeId, index: Index) -> None:
        """Notify `node` as soon as `index` is committed, because a client there is waiting for it."""

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute a slow read in another thread, on a consistent view of the current state. `done` is called later."""

    def read_failed(self, error: StorageError) -> Reply:
        """Return the reply to a client's read that raised `error`, or raise that if it stops the node."""


class ClockInterface(Protocol):
    """The log's clock; see `kv.clocks.log_clock.LogClock`."""

    def start(self, term: Term, log_ms: int, recorded: WallOffsets, mono_ms: int, *, log_is_applied: bool) -> bool:
        """Take over the clock as the leader of `term`, unless already done. Return False if it is too early."""

    def is_paused(self, mono_ms: int) -> bool:
        """Return whether batches have to wait because the wall clocks may just have stepped."""

    def stamp(self, log_ms: int, mono_ms: int) -> int:
        """Return the timestamp for a batch made now."""

    def new_offsets(self, recorded: WallOffsets) -> WallOffsets | None:
        """Return the offsets that the next batch must carry, or None if `recorded` are still accurate."""

    def report(self, mono_ms: int) -> ClockReport | None:
        """Return this node's own clocks, or None before it has read them."""

    def slew(self, recorded: WallOffsets, mono_ms: int) -> None:
        """Gradually correct a small difference from the wall clocks."""

    def forget(self, node: NodeId) -> None:
        """Discard the clock readings of a disconnected peer."""


class HistoryInterface(Protocol):
    """A node's history (`raftkv.backup.history`). The methods raise `InvalidRequest` or `Refused`, and do not block."""

    def begin(self, data: bytes, database: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Start the query in `data`, which runs until `is_abandoned`, and return its id."""

    def page(self, name: bytes, number: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Return a page of the query `name`."""

    def purge(self) -> int:
        """Begin to delete the history, and return the applied index."""


class BackupInterface(Protocol):
    """A node's continuous backup. Only a leader's confirms anything."""

    on_confirmed: Callable[[], None]
    """Called when `confirmed` has risen."""

    @property
    def confirmed(self) -> int:
        """The newest ticket for which all that the node had applied at the request can be restored."""

    def request_confirmation(self) -> int:
        """Start an upload, and return a ticket. Tickets never decrease."""

    def report(self) -> BackupLogReport:
        """Return the backup's position and its problem."""


class GrowthInterface(Protocol):
    """The operations of RAFTKV.SHARD that concern one node. They raise `Refused` or `InvalidRequest`."""

    def holdings(self) -> bytes:
        """Return the node's `NodeHoldings` in JSON."""

    def usage(self, database: int | None, cursor: bytes) -> bytes:
        """Return a `UsagePage` in JSON. None stands for the coordination data."""

    def move(self, group: str) -> None:
        """Begin to restart this standby as an empty standby of `group`."""


class OperationsInterface(Protocol):
    """The administrative operations of a node."""

    def status(self) -> bytes:
        """Return the cluster's status as this node sees it, in JSON."""

    def begin_backup(self, reader: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Hold the current state for the connection `reader` until `is_abandoned`, and describe it in JSON.

        Raises:
            Refused: the node has no state, or too many backups are running.
        """

    def next_backup_page(self, reader: int) -> bytes | None:
        """Return the next rows of the state that is held for `reader`, or None after the last.

        Raises:
            Refused: the state is no longer held.
            InvalidRequest: no backup has begun.
        """

    def history(self) -> HistoryInterface:
        """Return the node's history. Raises `InvalidRequest` if it has none."""

    def growth(self) -> GrowthInterface:
        """Return the operations that prepare a split. Raises `InvalidRequest` if the node has none."""

    def transfer(self, to: NodeId | None) -> None:
        """Ask the leader to transfer leadership to `to`, or to the most up-to-date voter. This does not wait.

        Raises:
            Refused: there is no leader, or it is busy.
            InvalidRequest: `to` cannot lead.
        """

    def change(self, at: Index, steps: Sequence[tuple[str, str]]) -> Index:
        """Start a membership change that applies all `steps` at once. The leader completes it by itself.

        Args:
            at: the index of the configuration that the caller has seen.
            steps: pairs of a verb and its argument:
                - ``add NAME=HOST:PORT``: the node votes as soon as it has caught up.
                - ``remove NAME``.
                - ``replace NAME``: by the node that has appeared under this name with another data directory.
                - ``promote NAME``: a member that has caught up becomes a voter.
                - ``demote NAME``: the member stays, without a vote.
                - ``leases on|off``: whether leaders may serve lease reads.
                - ``autopilot on|off``: whether leaders change the membership by themselves.

        Returns:
            The index of the entry that starts the change.

        Raises:
            Refused: this node does not lead, or the change is not possible now. Nothing happens.
            InvalidRequest: the change is invalid. Nothing happens.
        """


class NoOperations:
    """The default for routers without administrative operations."""

    def status(self) -> bytes:
        return b"{}"

    def begin_backup(self, reader: int, is_abandoned: Callable[[], bool]) -> bytes:
        raise InvalidRequest("this node does not support backups")

    def next_backup_page(self, reader: int) -> bytes | None:
        raise InvalidRequest("this node does not support backups")

    def history(self) -> HistoryInterface:
        raise InvalidRequest("this node keeps no history")

    def growth(self) -> GrowthInterface:
        raise InvalidRequest("this node does not support sharding")

    def transfer(self, to: NodeId | None) -> None:
        raise InvalidRequest("this node does not support leadership transfer")

    def change(self, at: Index, steps: Sequence[tuple[str, str]]) -> Index:
        raise InvalidRequest("this node does not support membership changes")


class ShardAdminInterface(Protocol):
    """The operations of RAFTKV.SHARD. All but `describe` propose an entry at the leader, and do not wait for it.

    They raise `Refused` or `InvalidRequest`, and then nothing happens.
    """

    def describe(self) -> bytes:
        """Return the group's `ShardState`, its `Group` record and its unique id, as a JSON array."""

    def enable(self) -> Index:
        """Make the cluster the home group."""

    def check(self) -> None:
        """Raise what `enable` would raise, and change nothing."""

    def disable(self) -> Index:
        """Undo `enable`."""

    def split(self, first: int, last: int, pause_ms: int, names: Sequence[NodeId]) -> str:
        """Begin to pass the slots `first` to `last` to the standbys `names`. Return the new group's name."""

    def suspend(self) -> Index:
        """Stop serving until `resume`, which replaces the map."""

    def resume(self, step: Resume) -> Index:
        """Let a suspended group serve again."""

    def meet(self, groups: Sequence[Group]) -> Index:
        """Store the present members and addresses of other groups."""

    def retire(self) -> Index:
        """Stop a new group that is waiting for its slots."""


class ShardsInterface(Protocol):
    """The node's shard service (`raftkv.node.shards`)."""

    on_relayed: Callable[[bytes, bytes], None]
    """Set by the router. Gets a channel and a message from another group, at one node of this group."""
    on_changed: Callable[[], None]
    """Set by the router. Called when `refusal` or the machine's `shards` has changed, and at the start if sharded."""

    @property
    def refusal(self) -> str:
        """Why this node must serve nothing although its state does not say so yet; otherwise empty."""

    @property
    def admin(self) -> ShardAdminInterface:
        """The operations of RAFTKV.SHARD."""

    def status(self) -> ShardStatus | None:
        """Return the slot map, or None unless sharding is enabled. The result is cached."""

    def relay(self, channel: bytes, message: bytes) -> None:
        """Send a published message to every other group, at most once."""


class NoShards:
    """The default for routers without a shard service."""

    refusal = ""

    def __init__(self) -> None:
        self.on_relayed: Callable[[bytes, bytes], None] = lambda channel, message: None
        self.on_changed: Callable[[], None] = lambda: None

    @property
    def admin(self) -> ShardAdminInterface:
        raise InvalidRequest("this node does not support sharding")

    def status(self) -> ShardStatus | None:
        return None

    def relay(self, channel: bytes, message: bytes) -> None:
        """There is no other group."""


class PeerFacts(Struct, frozen=True, kw_only=True):
    """A peer's fields in INFO and ROLE. `offset` is its known match index.

    `is_failing` means that it serves no clients although it is connected: it hangs, or is rebuilding its state.
    `is_stopping` means that it accepts no new clients.
    """

    node: NodeId
    client_host: str = ""
    client_port: int = 0
    peer_port: int = 0
    sentinel_host: str = ""
    sentinel_port: int = 0
    connected: bool = False
    is_failing: bool = False
    is_stopping: bool = False
    offset: Index = 0


class SocketFacts(Struct, frozen=True, kw_only=True):
    """A socket's fields in CLIENT LIST: `input_bytes` are not yet parsed, and `unsent_bytes` not yet sent."""

    local_address: str = ""
    descriptor: int = -1
    age_seconds: int = 0
    idle_seconds: int = 0
    input_bytes: int = 0
    unsent_bytes: int = 0


class NodeFacts(Struct, frozen=True, kw_only=True):
    """Information about this node that only the server has, for INFO, ROLE, TIME, CONFIG and CLUSTER.

    `client_host`, `client_port` and `peer_port` are the advertised address; `bound` and `tcp_port` are where the node
    listens for clients. `first_cluster_id` is the cluster's original id, which survives a forced recovery. `disk_full`
    means that writes are refused for lack of disk space.
    """

    raftkv_version: str = ""
    cluster_name: str = ""
    cluster_id: str = ""
    first_cluster_id: str = ""
    epoch: int = 0
    run_id: str = ""
    os: str = ""
    executable: str = ""
    process_id: int = 0
    client_host: str = ""
    client_port: int = 0
    peer_port: int = 0
    bound: str = ""
    tcp_port: int = 0
    unix_socket: bytes = b""
    sentinel_port: int = 0
    tcp_backlog: int = 0
    keep_alive_seconds: int = 0
    max_bulk_bytes: int = 0
    max_request_bytes: int = 0
    data_dir: str = ""
    log_level: str = ""
    uptime_seconds: int = 0
    wall_us: int = 0
    monotonic_ms: int = 0
    max_clients: int = 0
    connections_received: int = 0
    net_input_bytes: int = 0
    net_output_bytes: int = 0
    connections_rejected: int = 0
    memory_bytes: int = 0
    memory_peak_bytes: int = 0
    memory_startup_bytes: int = 0
    memory_lua_bytes: int = 0
    system_memory_bytes: int = 0
    cpu_user_seconds: float = 0.0
    cpu_system_seconds: float = 0.0
    log_bytes: int = 0
    disk_full: bool = False
    is_stopping: bool = False
    followers_as_masters: bool = False
    emulates_redis: bool = False
    can_be_sharded: bool = False
    quarantined: str | None = None
    cut_off: str = ""
    peers: tuple[PeerFacts, ...] = ()


class ReplyCallback(Protocol):
    """Receives a connection's next replies, to be encoded in RESP version `protocol`.

    `pushes` of them answer no request. With `close`, the connection ends after them.
    """

    def __call__(
        self, connection_id: int, replies: list[Reply], protocol: int, close: bool, pushes: int = 0, /
    ) -> None: ...


class RouterSettings(Struct, frozen=True, kw_only=True):
    """The limits and timeouts of a router. overload/limits.py defines the memory and the cost of a request.

    A *batch* in these names is a log entry.

    Raises:
        InvalidSettings: a value is below 1, or two values contradict each other.
    """

    timeout_ms: int = 5_000
    """How long a request may wait while the cluster makes no progress."""
    max_commands: int = 200_000
    """The requests in flight of all connections beyond which further ones are refused."""
    max_bytes: int = 256 << 20
    """The budget for their memory (overload/control.py)."""
    max_commands_per_connection: int = 10_000
    """The requests in flight of one connection at which the server stops reading from it."""
    backpressure_commands: int = 200_000
    """The requests in flight of all connections at which each is limited to one."""
    reply_budget_bytes: int = 64 << 20
    """The unread replies of all connections at which long ones wait (overload/reply_budget.py)."""
    reply_window_bytes: int = 32 << 20
    """The expected size of the replies to one connection's writes in flight at which its next pops wait."""
    max_read_bytes: int = 256 << 20
    """The memory that one read outside the log may hold (`kv.state.background_keyspace`)."""
    max_entry_bytes: int = MAX_WRITE_BYTES
    """The largest command, counting its arguments."""
    max_log_entry_bytes: int = MAX_LOG_ENTRY_BYTES
    """The largest log entry: the encoded commands (replicated/encoded_size.py) and their scripts' records."""
    max_arguments: int = MAX_ARGUMENTS
    """The most arguments in one request. Each may grow by a few bytes when it is encoded for the log."""
    transaction_sets: int = 300_000
    """The longest transaction, in short SETs: a few seconds in which no node applies anything else."""
    large_write_cost: int = 8 << 10
    """A run of writes that costs more than this goes through admission control."""
    admission_window: int = 2 << 20
    """The cost of large writes in flight at which further ones queue. A small write waits for about this much."""
    huge_bytes: int = 512 << 10
    """A command of this size is huge (overload/large_writes.py)."""
    shed_min_clients: int = 16
    """Load is shed only while at least this many connections have writes in an admission queue."""
    short_read_bytes: int = 16 << 10
    """The largest read, and the largest reply to it, that is logged between two writes (frontend/reads_between.py)."""
    logged_elements: int = 4096
    """The budget of such reads for each entry."""
    abandon_ms: int = 5_000
    """The wait after which a large write may be dropped if its client has hung up (overload/departures.py)."""
    session_batch_commands: int = 1024
    window_session_batches: int = 512
    """The most session batches in flight. It must be below the number whose replies the state machine stores."""
    session_batch_bytes: int = 256 << 10
    """The size limit of a session batch. A larger command forms one of its own."""
    batch_commands: int = 4096
    batch_bytes: int = 1 << 20
    """The size limit of a log entry. A larger session batch forms one of its own."""
    batches_per_append: int = 4
    """The most entries proposed together, so that they share one fsync."""
    gather_flushes: int = 4
    """Writes linger for up to this many flushes while new ones keep arriving; 1 disables lingering. Clients that were
    answered together send again together, and are cheapest in one entry. A single client never lingers."""
    session_batches_ahead: int = 8
    """The most unanswered session batches sent to the leader. Writes that arrive meanwhile make the next larger."""
    max_forwarded_bytes: int = 64 << 20
    """The most bytes of forwarded session batches that wait at the leader."""
    max_subscription_bytes: int = 256 << 20
    """The approximate memory budget for this node's subscriptions."""
    emulates_redis: bool = False
    """Whether the setting `emulate_redis` is on."""
    take_over: bool = False
    """Whether replies wait for the backup (backup/held_replies.py)."""
    max_tracking_bytes: int = 128 << 20
    """The approximate memory budget for the keys that clients have cached (tracking/)."""
    invalidation_bytes: int = 4 << 20
    """The most keys that are tracked or invalidated in one slice (tracking/backlog.py)."""
    max_cache_staleness_ms: int = 5_000
    """How long a client's cache may be stale while this node is cut off or lags."""
    retry_ms: int = 10
    max_retry_ms: int = 320
    """The first and the longest backoff before a refused or lost message is sent again."""
    stall_ms: int = 2_000
    """The time without a response after which a message to the leader counts as lost."""
    session_renewal_ms: int = 600_000
    """A session that is unused for this long is replaced, long before the state machine would expire it."""

    def __post_init__(self) -> None:
        for name in self.__struct_fields__:
            value = getattr(self, name)
            if value < 1 and not isinstance(value, bool):
                raise InvalidSettings(f"{name} is {value}; it must be at least 1")
        if self.max_retry_ms < self.retry_ms:
            raise InvalidSettings(
                f"max_retry_ms is {self.max_retry_ms}; it must be at least retry_ms ({self.retry_ms})"
            )
        if self.session_renewal_ms <= self.timeout_ms:
            raise InvalidSettings(
                f"session_renewal_ms is {self.session_renewal_ms}; it must be more than timeout_ms ({self.timeout_ms})"
            )

    @property
    def target_delay_ms(self) -> int:
        """The longest wait of a large session write under overload, and the time it must have left to be admitted."""
        return max(self.timeout_ms // 5, 1)

    def started_ms(self, deadline_ms: int) -> int:
        """Return when the timeout that ends at `deadline_ms` began. That is before now if the request was held back."""
        return deadline_ms - self.timeout_ms
