"""The settings and the simulated environment that all nodes of a cluster share."""

from typing import Final

from msgspec import Struct

from raftkv.kv.apply.deferral import ENTRY_LOAD
from raftkv.kv.types.chunked_string import CHUNKING, Chunking
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.membership.autopilot import AutopilotSettings
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.router.interfaces import RouterSettings
from raftkv.raft.config import Config
from raftkv.raft.types import Member, NodeId
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.network import SimNetwork
from raftkv.sim.trace import Trace
from raftkv.storage.wal.wal import WalSettings

PREVIOUS_VERSION: Final = MACHINE_VERSION - 1
"""The oldest live version of simulated nodes, even if no real cluster may run at it, so that they can hold a version."""


class Tuning(Struct, frozen=True, kw_only=True):
    """The settings of all nodes, and the latencies of their simulated parts as (minimum, maximum) in microseconds."""

    config: Config = Config()
    replica: ReplicaSettings = ReplicaSettings()
    router: RouterSettings = RouterSettings()
    wal: WalSettings = WalSettings()
    autopilot: AutopilotSettings = AutopilotSettings()
    preferred_leaders: tuple[NodeId, ...] = ()
    """The nodes that have a higher leader priority than the others."""
    odd_backups: tuple[NodeId, ...] = ()
    """If there are any, the nodes have a backup location, and these have another one."""
    temporary_members: bool = False
    """Whether the nodes that join are ephemeral, or readers. Their data ends only once they have closed and have no
    vote, to stay within the fault budget; after any other stop they act as nodes that were cut off."""
    with_disks: tuple[NodeId, ...] = ()
    """The nodes that `temporary_members` does not apply to."""
    fsync_us: tuple[int, int] = (100, 2_000)
    stall_us: tuple[int, int] = (20_000, 1_500_000)
    """Duration of a write on a slow disk. On a hung disk a write takes 1 to 4 maximum election timeouts."""
    stalls: float = 0.0
    """The fraction of WAL writes that take `stall_us` even on a healthy disk."""
    inline_wait_us: int = 0
    """The loop waits inline for a WAL write that takes at most this long, if no other is queued."""
    work_us: tuple[int, int] = (20, 20_000)
    """Delay until a background job starts, and again until its result is delivered."""
    turn_us: tuple[int, int] = (0, 200)
    """Duration of one event loop iteration."""
    refusals: float = 0.0
    """The fraction of writes that the state store refuses."""
    entry_load: int = ENTRY_LOAD
    """The load at which an entry is full. With a small value, ordinary commands get deferred."""
    chunking: Chunking = CHUNKING
    """With small values, ordinary strings are stored in chunks."""


class World(Struct, kw_only=True):
    """The objects that all nodes of a cluster share."""

    schedule: Schedule
    network: SimNetwork
    trace: Trace
    checker: ClusterChecker
    tuning: Tuning
    members: tuple[Member, ...]
    """The initial members."""
    changing: bool = False
    """Whether operators change the membership in this run."""
    notifications: dict[int, list[tuple[bytes, bytes]]] | None = None
    """The keyspace notifications of each applied entry; None if they are off in this run."""
    epoch: int = 0
    """Nodes refuse those of another epoch."""
    cluster_id: bytes = b""
    """Replaces the id that follows from `members`."""
    running: NodeId = "-"
    """The node whose code is running. Log events that name no node are attributed to it."""
