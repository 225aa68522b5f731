"""A second cluster on the same machines and with the same settings, which follows a seed's ordinary run.

- *Recreation*: all nodes start without their volumes, form a cluster and serve clients. At the end the volumes return.
- *Restore*: one node is restored from a backup of the first cluster, and the others join it with empty directories.

In both cases the operator then restarts machines on either cluster's directory, in random order. Each cluster has its
own checkers and model, so an entry, a vote or a snapshot that crosses over breaks one of their rules.
"""

import random
from contextlib import closing
from typing import Final, Protocol

from msgspec.structs import replace

from raftkv.kv.apply.deferral import ENTRY_LOAD
from raftkv.kv.restore import begin_restored_state
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, HardState, Member, NodeId, SnapshotMeta
from raftkv.sim.env.store import ModelEngine
from raftkv.sim.environment import World
from raftkv.sim.faults.scheduler import FaultScheduler
from raftkv.sim.liveness import RECOVERY_TIMEOUT_MS, LivenessChecker, compare_states
from raftkv.sim.node import CLUSTER_NAME, SimNode
from raftkv.sim.swarm import Rates, Swarm
from raftkv.sim.trace import Violation
from raftkv.sim.workloads.clients import Workload
from raftkv.storage.identity import Identity, create_identity
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.wal.wal import LogWrite, Wal

RESTARTS: Final = 8
PAUSE_MS: Final = (20, 600)
"""The time between two restarts."""


class SimulatedCluster(Protocol):
    """The parts of `sim.cluster.Cluster` that are used here."""

    world: World
    workload: Workload
    faults: FaultScheduler


def successor_swarm(swarm: Swarm) -> Swarm:
    """Return the swarm of the second cluster: the same initial members and timing, plain clients, and no faults."""
    router = replace(swarm.tuning.router, logged_elements=1)  # the model of a restored cluster follows no deferrals
    return Swarm(
        nodes=swarm.nodes,
        fault_phase_ms=0,
        formed=True,
        tuning=replace(swarm.tuning, entry_load=ENTRY_LOAD, router=router),
        load=replace(swarm.load, clients=min(swarm.load.clients, 2), libraries=0, scripts=0.0, bursts=0),
        network=swarm.network,
        rates=Rates(),
        clock_rates=(1.0,) * swarm.nodes,
        wall_offsets_ms=(0,) * swarm.nodes,
    )


def recreate(first: SimulatedCluster, second: SimulatedCluster, rng: random.Random) -> None:
    """Found `second` in place of the converged cluster `first`, mix the two, and check that both keep their data."""
    first.world.trace.count("all", "refounded")
    _run_only(second, first)
    second.workload.begin(tuple(node.name for node in second.faults.nodes))
    schedule = second.world.schedule
    end_us = schedule.now_us + RECOVERY_TIMEOUT_MS * 1_000
    while not all(node.wal.last_index for node in second.faults.nodes):  # an empty node may join either cluster
        if schedule.now_us > end_us:
            raise Violation("liveness", "the nodes create no second cluster on their empty directories")
        schedule.run_until(schedule.now_us + 50_000)
    _mix(first, second, rng)
    for cluster, other in ((second, first), (first, second)):
        _run_only(cluster, other)
        _recover(cluster)


def restore(first: SimulatedCluster, second: SimulatedCluster, rng: random.Random) -> None:
    """Restore a backup of the converged cluster `first` as `second`, and check that all nodes get its data."""
    first.world.trace.count("all", "backup_restored")
    second.world.epoch, second.world.changing = first.world.epoch + 1, True
    _restore_directory(rng.choice(first.faults.nodes), rng.choice(second.faults.nodes), rng)
    second.workload.continue_tags(first.workload)
    _run_only(second, first)
    second.workload.begin(tuple(node.name for node in second.faults.nodes))
    _mix(first, second, rng)
    _run_only(second, first)
    _recover(second)


def _restore_directory(source: SimNode, target: SimNode, rng: random.Random) -> None:
    """Fill the disk of `target` as `backup.restore` does, with the rows of `source`."""
    member = Member(target.name, rng.getrandbits(62) + 1, f"{target.name}:7000")
    configuration, disk, world = Configuration((member,), (member.id,)), target.disk, target.world
    with closing(StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)) as state:
        state.store.write(dict(source.replica.machine._store.scan(b"", b"\xff")))
        position = begin_restored_state(state.store, target.wall_ms * 1_000, encode_configuration(configuration))
        state.flush()
    with closing(Wal.open(disk, world.tuning.wal)) as wal:
        begin = SnapshotMeta(position.index, position.term, configuration)
        wal.write([LogWrite(0, HardState(position.term), begin, (), position.index)])
    identity = Identity(rng.randbytes(16), CLUSTER_NAME, member.id, member.incarnation, 0, (member,), epoch=world.epoch)
    create_identity(disk, identity)
    world.checker.begin_restored(source.world.checker, position, configuration)


def _mix(first: SimulatedCluster, second: SimulatedCluster, rng: random.Random) -> None:
    """Restart random machines on the directory of a random cluster."""
    schedule = first.world.schedule
    # A node that was never admitted may know no origin after a crash. It holds nothing that its cluster relies on.
    names = sorted({node.name for node in (*first.faults.nodes, *second.faults.nodes) if not node.wiped})
    for _ in range(RESTARTS):
        schedule.run_until(schedule.now_us + rng.randint(*PAUSE_MS) * 1_000)
        name = rng.choice(names)
        cluster, other = rng.choice(((first, second), (second, first)))
        _stop(cluster, name)
        _stop(other, name)
        if not any(node.name == name and node.wiped for node in cluster.faults.nodes):
            _start(cluster, name)
    schedule.run_until(schedule.now_us + PAUSE_MS[1] * 1_000)


def _run_only(cluster: SimulatedCluster, other: SimulatedCluster) -> None:
    for node in other.faults.nodes:
        _stop(other, node.name)
    for node in cluster.faults.nodes:
        _start(cluster, node.name)


def _stop(cluster: SimulatedCluster, name: NodeId) -> None:
    cluster.faults.left_out.add(name)
    for node in cluster.faults.nodes:
        if node.name == name:
            node.kill()


def _start(cluster: SimulatedCluster, name: NodeId) -> None:
    cluster.faults.left_out.discard(name)
    for node in cluster.faults.nodes:
        if node.name == name:
            node.start()


def _recover(cluster: SimulatedCluster) -> None:
    LivenessChecker(cluster.world.schedule, cluster.workload, lambda: None).recover(cluster.faults.nodes)
    compare_states(cluster.faults.nodes, cluster.world.checker.model)
