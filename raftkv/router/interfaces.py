"""What the router needs of its surroundings, as small interfaces, and its settings.

The replica, the state machine and the server implement these; tests and the simulator put their own in the same places. Nothing
here does anything.
"""

from __future__ import annotations

from collections.abc import Callable, MutableSequence, Sequence
from typing import Protocol

from msgspec import Struct

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.kv.batch import WallOffsets
from raftkv.kv.command import Command
from raftkv.kv.replies import Reply
from raftkv.raft.ready import Role
from raftkv.raft.types import EntryId, Index, NodeId, Term

SingleRequest = tuple[int, list[bytes]]
"""A client who waits for nothing, by the number of his connection, and the one thing that he asks for."""


class MachineInterface(Protocol):
    """The key-value machine, as the router sees it."""

    @property
    def applied_index(self) -> Index:
        """The newest entry that the machine holds."""

    @property
    def applied_term(self) -> Term:
        """The term of that entry."""

    @property
    def clock_ms(self) -> int:
        """The log's clock: the largest stamp applied."""

    @property
    def next_expiry_ms(self) -> int | None:
        """The first stamp at which a batch, even an empty one, would delete something; None when nothing is ever due."""

    @property
    def machine_version(self) -> int:
        """The version of the rules in force."""

    @property
    def offsets(self) -> WallOffsets:
        """The offsets of the wall clocks to the log's clock."""

    @property
    def faults(self) -> MutableSequence[Exception]:
        """Unexpected exceptions that the replica has yet to log."""

    read_bytes: int
    """Bytes of the values that `read` has read since the start."""

    def read(self, command: Command, now_ms: int = 0) -> Reply:
        """The answer of a read at the present state and log clock; times to live count from `now_ms` if that is later."""

    def session_last(self, session: bytes) -> int | None:
        """The newest command of `session` that has been applied; None when the session is not known."""

    def stored_replies(self, session: bytes, first: int, count: int) -> list[Reply] | None:
        """The replies that the session keeps of commands `first` … `first + count - 1`; None when one of them is not kept."""


class VersionsInterface(Protocol):
    """The machine versions of the cluster; see `raftkv.membership.upgrade`."""

    @property
    def raise_is_due(self) -> bool:
        """Whether the next batch would raise the version."""

    @property
    def log_is_known(self) -> bool:
        """Whether this leader has applied every entry of earlier leaders."""

    def batch_version(self) -> int | None:
        """The version to stamp on a batch now; None if the batch has to wait."""

    def proposed(self, version: int) -> None:
        """Record that this leader has appended a batch of `version`."""

    def obstacles(self, version: int) -> str | None:
        """What an operator must do before the cluster can reach `version`; None if it has, is about to, or it is too early to say."""


class ReplicaInterface(Protocol):
    """The replica, as the router sees it."""

    @property
    def node(self) -> NodeId:
        """The name of this node."""

    @property
    def role(self) -> Role:
        """The node's role now."""

    @property
    def leader(self) -> NodeId | None:
        """The leader of the term, as far as known."""

    @property
    def term(self) -> Term:
        """The node's term."""

    @property
    def majority(self) -> int:
        """How many nodes make a majority of the voters."""

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt: nothing may be read from it."""

    @property
    def applied_index(self) -> Index:
        """The newest entry that the state machine holds."""

    @property
    def peer_match_indexes(self) -> Sequence[Index]:
        """For each other node of which it is known: the newest entry that it has on disk, together with all before it."""

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """The other voters and standbys that are not known to have the entry `index` on disk."""

    @property
    def appending(self) -> bool:
        """Whether an entry is on its way to this node's disk."""

    @property
    def machine(self) -> MachineInterface:
        """The state machine; another object after a snapshot has been installed."""

    @property
    def versions(self) -> VersionsInterface:
        """The machine versions of the cluster."""

    def propose(self, payload: bytes) -> EntryId:
        """Append a batch to the log, in a turn. Raises NotLeader, Busy or Unavailable, and then the entry does not exist."""

    def read_index(self, context: int, *, lease: bool = True) -> None:
        """Ask for a read point, in a turn; answered by `Router.read_index_confirmed`; see the core. Raises NotLeader."""

    def notify_commit(self, node: NodeId, index: Index) -> None:
        """Somebody at `node` waits for the entry `index`: it is to hear at once when that is committed."""

    def read_in_background(self, command: Command, done: Callable[[Reply], None]) -> None:
        """Execute a long read on a consistent view of the present state, away from the caller; `done` is called later."""


class ClockInterface(Protocol):
    """The log's clock; see `kv.log_clock.LogClock`."""

    def start(self, term: Term, log_ms: int, recorded: WallOffsets, mono_ms: int, *, log_is_applied: bool) -> bool:
        """Take over the clock as the leader of `term`, unless that has happened. False if it is too early."""

    def is_paused(self, mono_ms: int) -> bool:
        """Whether batches have to wait because the wall clocks may just have stepped."""

    def stamp(self, log_ms: int, mono_ms: int) -> int:
        """The stamp for a batch made now."""

    def new_offsets(self, recorded: WallOffsets) -> WallOffsets | None:
        """The offsets that the next batch must carry; None if `recorded` are still accurate."""

    def slew(self, recorded: WallOffsets, mono_ms: int) -> None:
        """Work off a small difference to the wall clocks."""

    def forget(self, node: NodeId) -> None:
        """The connection to `node` broke."""


class OperationsInterface(Protocol):
    """What an operator may ask of a node."""

    def status(self) -> bytes:
        """The cluster as this node sees it, in JSON."""

    def transfer(self, to: NodeId | None) -> None:
        """Have the leader hand over to `to`, or to whoever is most up to date. Returns when the leader has been asked.

        Raises:
            Refused: there is no leader, or it is busy.
            InvalidRequest: `to` cannot lead.
        """

    def change(self, at: Index, steps: Sequence[tuple[str, str]]) -> Index:
        """Change the membership, all `steps` at once. The leader carries the change through by itself.

        Args:
            at: the index of the configuration that whoever asks has seen.
            steps: pairs of a verb and a member: ``add NAME=HOST:PORT`` (it votes as soon as it has caught up), ``remove NAME``,
                ``replace NAME`` (by the node that has come under this name with another data directory), ``promote NAME`` (it has caught
                up, and votes), ``demote NAME`` (it stays, without a vote); and ``leases on`` or ``leases off``: whether leaders may read by
                a lease; ``autopilot on`` or ``autopilot off``: whether they do anything by themselves.

        Returns:
            The index of the entry that begins the change.

        Raises:
            Refused: this node does not lead, or the cluster cannot be changed like this at present. Nothing happens.
            InvalidRequest: it makes no sense; the message says why. Nothing happens.
        """


class NoOperations:
    """For routers that nobody operates."""

    def status(self) -> bytes:
        return b"{}"

    def transfer(self, to: NodeId | None) -> None:
        raise InvalidRequest("leadership cannot be handed over here")

    def change(self, at: Index, steps: Sequence[tuple[str, str]]) -> Index:
        raise InvalidRequest("the membership cannot be changed here")


class PeerFacts(Struct, frozen=True, kw_only=True):
    """What INFO and ROLE tell of another node. `offset` is the newest log index that it is known to hold."""

    node: NodeId
    client_host: str = ""
    client_port: int = 0
    peer_port: int = 0
    connected: bool = False
    offset: Index = 0


class SocketFacts(Struct, frozen=True, kw_only=True):
    """What the server knows of a connection and the router does not, for CLIENT LIST. `input_bytes` are those of a request that is not
    complete yet, `unsent_bytes` those of replies that the client has not taken."""

    local_address: str = ""
    descriptor: int = -1
    age_seconds: int = 0
    idle_seconds: int = 0
    input_bytes: int = 0
    unsent_bytes: int = 0


class NodeFacts(Struct, frozen=True, kw_only=True):
    """What the server knows of this node and the router does not, for INFO, ROLE, TIME, CONFIG and CLUSTER.

    `client_host`, `client_port` and `peer_port` are where others are told to find it, `bound` and `tcp_port` where it listens for clients.
    `first_cluster_id` is the cluster's id in its first epoch: it stays when the cluster is begun anew. `disk_full`: writes are refused for
    want of disk space.
    """

    raftkv_version: str = ""
    cluster_name: str = ""
    cluster_id: str = ""
    first_cluster_id: str = ""
    run_id: str = ""
    os: str = ""
    executable: str = ""
    process_id: int = 0
    client_host: str = ""
    client_port: int = 0
    peer_port: int = 0
    bound: str = ""
    tcp_port: int = 0
    tcp_backlog: int = 0
    keep_alive_seconds: int = 0
    max_bulk_bytes: int = 0
    max_request_bytes: int = 0
    data_dir: str = ""
    log_level: str = ""
    uptime_seconds: int = 0
    wall_us: int = 0
    max_clients: int = 0
    connections_received: int = 0
    connections_rejected: int = 0
    memory_bytes: int = 0
    memory_peak_bytes: int = 0
    cpu_user_seconds: float = 0.0
    cpu_system_seconds: float = 0.0
    log_bytes: int = 0
    disk_full: bool = False
    fenced: str | None = None
    peers: tuple[PeerFacts, ...] = ()


class ReplyCallback(Protocol):
    """Takes replies to a connection: in order, in RESP version `protocol`; with `close`, the connection ends after them. As many as
    `pushes` of them are pushes that answer no request."""

    def __call__(
        self, connection_id: int, replies: list[Reply], protocol: int, close: bool, pushes: int = 0, /
    ) -> None: ...


class RouterSettings(Struct, frozen=True, kw_only=True):
    """Bounds and periods of one router. Durations are in milliseconds.

    Raises:
        InvalidSettings: a value is below 1, or a bound contradicts another.
    """

    timeout_ms: int = 5_000
    """How long a request may wait for its outcome."""
    max_commands: int = 200_000
    """Requests of all clients of this node that are not answered yet."""
    max_bytes: int = 256 << 20
    """Bytes of those requests."""
    max_commands_per_connection: int = 10_000
    """The requests in flight of one connection at which the server stops reading from it."""
    backpressure_commands: int = 200_000
    """The requests in flight of all connections at which each is limited to one."""
    reply_window_bytes: int = 32 << 20
    """Expected size of the replies to one connection's writes in flight at which its next pops wait (reply_window.py)."""
    max_entry_bytes: int = 9 << 20
    """The largest command, and so about the largest entry: a value of 8 MiB has room in it with its key."""
    max_arguments: int = 65_536
    """Arguments of one request. Each may take a few bytes more in an entry than it had when it came."""
    transaction_sets: int = 100_000
    """How long one transaction may take, in SETs of short values: some tenths of a second, in which no node applies anything else."""
    large_write_cost: int = 8 << 10
    """Writes of a connection that come together are bulk (bulk.py) if they weigh more: their bytes, and some for each command."""
    admission_window: int = 2 << 20
    """The weight of bulk writes under way at which further ones wait. A short write waits for about so much."""
    huge_bytes: int = 512 << 10
    """A command of so many bytes is huge (bulk.py)."""
    shed_min_clients: int = 16
    """So many connections whose bulk writes wait may be a sign of overload (gate.py)."""
    group_commands: int = 1024
    window_groups: int = 512
    """Groups in flight; below the number whose replies the machine keeps of a session."""
    group_bytes: int = 256 << 10
    """Where a group is closed; one larger command makes a group of its own."""
    batch_commands: int = 4096
    batch_bytes: int = 1 << 20
    """Where a batch is closed; one larger group makes a batch of its own."""
    batches_per_append: int = 4
    """Batches proposed together, so that they share one fsync."""
    gather_flushes: int = 4
    """A batch leaves at the first flush without new writes since the one before, or at this one: several clients that were answered
    together ask again together, and cost least when they also leave together. 1: at once. One client alone never waits."""
    groups_ahead: int = 8
    """Groups sent to the leader and not answered; what arrives meanwhile makes the next groups larger."""
    max_forwarded_bytes: int = 64 << 20
    """Bytes of other nodes' groups that wait at the leader."""
    max_subscription_bytes: int = 256 << 20
    """What the subscriptions of this node's clients take, about."""
    retry_ms: int = 10
    max_retry_ms: int = 320
    """The first and the longest pause before something refused or lost is sent again."""
    stall_ms: int = 2_000
    """Silence after which what was forwarded is taken for lost."""
    session_renewal_ms: int = 600_000
    """A session not used for so long is replaced; far less than the age at which the machine forgets it."""

    def __post_init__(self) -> None:
        for name in self.__struct_fields__:
            value = getattr(self, name)
            if value < 1:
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
        """How long a bulk write may wait under overload, and how much time it must have left to be begun."""
        return max(self.timeout_ms // 5, 1)
