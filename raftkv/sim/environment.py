"""What all nodes of a simulated cluster share: their settings, and everything around them."""

from __future__ import annotations

from msgspec import Struct

from raftkv.kv.deferral import ENTRY_LOAD
from raftkv.membership.autopilot import AutopilotSettings
from raftkv.raft.config import Config
from raftkv.raft.types import Member, NodeId
from raftkv.replica.interfaces import ReplicaSettings
from raftkv.router.interfaces import RouterSettings
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.env.clock import Schedule
from raftkv.sim.env.network import SimNetwork
from raftkv.sim.trace import Trace
from raftkv.storage.wal.wal import WalSettings


class Tuning(Struct, frozen=True, kw_only=True):
    """The settings of every node of a cluster, and how fast its parts are. Ranges of times are in microseconds."""

    config: Config = Config()
    replica: ReplicaSettings = ReplicaSettings()
    router: RouterSettings = RouterSettings()
    wal: WalSettings = WalSettings()
    autopilot: AutopilotSettings = AutopilotSettings()
    preferred_leaders: tuple[NodeId, ...] = ()
    """The nodes that have a higher leader priority than the others."""
    fsync_us: tuple[int, int] = (100, 2_000)
    stall_us: tuple[int, int] = (20_000, 1_500_000)
    """How long a write takes on a slow disk. On one that hangs it takes one to four of the longest election timeouts."""
    stalls: float = 0.0
    """The share of writes to the log that take as long as `stall_us`."""
    work_us: tuple[int, int] = (20, 20_000)
    """How long work in the background takes to begin, and its result to be noticed."""
    turn_us: tuple[int, int] = (0, 200)
    """How long an iteration of the event loop takes."""
    refusals: float = 0.0
    """The share of writes that the state store refuses."""
    entry_load: int = ENTRY_LOAD
    """The load that fills an entry. A small one has ordinary commands deferred."""


class World(Struct, kw_only=True):
    """What all nodes of a cluster share."""

    schedule: Schedule
    network: SimNetwork
    trace: Trace
    checker: ClusterChecker
    tuning: Tuning
    members: tuple[Member, ...]
    """Those that the cluster begins with."""
    changing: bool = False
    """Whether operators change the members."""
    restores: bool = False
    """Whether old copies of directories are put back. Only then do nodes keep a history, whose writes would dilute other disk faults."""
    running: NodeId = "-"
    """Who acts at this moment, for events that do not say so."""
