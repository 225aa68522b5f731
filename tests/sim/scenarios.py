"""Short simulated scenarios for tests: a small cluster with low limits, and only the faults that a test asks for."""

from msgspec.structs import replace

from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.node.router.interfaces import RouterSettings
from raftkv.raft.config import Config
from raftkv.sim.cluster import Run
from raftkv.sim.env.network import NetworkFaults
from raftkv.sim.environment import Tuning
from raftkv.sim.node import SimNode
from raftkv.sim.swarm import Rates, Swarm, with_resenders
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.clients import Load
from raftkv.storage.wal.wal import WalSettings
from tests.sim.one_seed import run_seed

TUNING = Tuning(
    config=Config(election_ticks=8, heartbeat_ticks=2, lease_ticks=7, max_append_bytes=4_096, window_entries=32),
    replica=ReplicaSettings(heartbeat_ticks=4, tick_ms=20, compact_bytes=1 << 27, compact_entries=200_000),
    router=RouterSettings(timeout_ms=2_000, stall_ms=300),
    wal=WalSettings(segment_bytes=8_192),
    fsync_us=(200, 4_000),
    work_us=(10, 5_000),
)
COMPACTING = replace(TUNING, replica=replace(TUNING.replica, compact_entries=20))

SWARM = Swarm(
    nodes=3,
    fault_phase_ms=3_000,
    formed=True,
    tuning=TUNING,
    load=Load(clients=6, keys=2, counters=2, pipeline=4, think_us=(1_000, 25_000), readonly=0.0, leave=0.0),
    network=NetworkFaults(delay_us=(200, 4_000)),
    rates=Rates(),
    clock_rates=(1.0, 1.0, 1.0),
    wall_offsets_ms=(0, 30, -30),
)

LIBRARIES = replace(
    SWARM,
    rates=Rates(kill=700, power=2_500, partition=900, pause=700, reset=600),
    load=replace(SWARM.load, libraries=3),
    clock_rates=(1.0,) * 3,
    wall_offsets_ms=(0,) * 3,
)
"""Programs that use the client library while nodes fail."""

INLINE_WAITS = replace(SWARM, rates=Rates(kill=700, power=700), tuning=replace(TUNING, inline_wait_us=2_000))
"""Nodes crash, and wait inline for about half of their WAL writes."""

RESENDS = with_resenders(replace(SWARM, load=replace(SWARM.load, clients=1, pipeline=1, scripts=0.1)), 200, 1 << 20)
"""Producers that time out overload a healthy cluster."""

PAUSED_RESENDS = with_resenders(RESENDS, 100, 32 << 10)
"""The same with so little memory that their requests wait in their sockets."""


def swarm_with(
    rates: Rates,
    *,
    tuning: Tuning = TUNING,
    nodes: int = 3,
    fault_phase_ms: int = 3_000,
    network: NetworkFaults = SWARM.network,
) -> Swarm:
    """Return the default test swarm with these faults."""
    return replace(
        SWARM,
        rates=rates,
        tuning=tuning,
        nodes=nodes,
        fault_phase_ms=fault_phase_ms,
        network=network,
        clock_rates=(1.0,) * nodes,
        wall_offsets_ms=(0,) * nodes,
    )


def first_violation(swarm: Swarm, seeds: int, node_class: type[SimNode] = SimNode) -> Violation | None:
    """Run the seeds from 1 to `seeds`, and return the first violation."""
    for seed in range(1, seeds + 1):
        try:
            run_seed(seed, Run(swarm=swarm, node_class=node_class))
        except Violation as violation:
            return violation
    return None
