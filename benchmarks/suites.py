"""What `raftkv bench quick` and `raftkv bench full` measure, of whom, and how often."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from raftkv_bench.loads.etcd_tools import CHECK_PERF_LIMIT
from raftkv_bench.results import Notebook
from raftkv_bench.scenarios import Chapter, System, on
from raftkv_bench.systems.baseline import Sketch
from raftkv_bench.systems.etcd import Etcd, ImpatientEtcd
from raftkv_bench.systems.null import Nothing
from raftkv_bench.systems.raftkv import ImpatientRaftkv, Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.zookeeper import ZooKeeper
from raftkv_bench.targets import BESIDE_REDIS
from raftkv_bench.workloads import (
    commands,
    compaction,
    cpu_cost,
    embedded,
    failover,
    growth,
    idle,
    instructions,
    isolation,
    latency,
    overload,
    restart,
    stages,
    throughput,
)
from raftkv_bench.workloads import soak as long_load

SYSTEMS: tuple[System, ...] = (
    Raftkv,
    Etcd,
    Redis,
    ZooKeeper,
    embedded.PySyncObjFacts,
    Sketch,
    Nothing,
    ImpatientRaftkv,
    ImpatientEtcd,
)
CLIENTS = (1, 8, 64, 256, 1_000)
RATES = (1_000, 5_000)
MILLION = 1_000_000
LIMIT_S = {"quick": 100.0, "full": 2_300.0}
"""When no further turn begins; those that come last still fit into the time that the suite is said to take."""
SIZES = (16, 1 << 10, 16 << 10, 128 << 10, 1 << 20)


def quick() -> list[Chapter]:
    """Under two minutes."""
    by_clients = partial(throughput.by_clients, clients=(1, 64), seconds=0.5)
    pipelined = partial(throughput.pipelined, clients=64, pipeline=32, seconds=0.5)
    return [
        Chapter("SET and GET", on(by_clients, Raftkv, Etcd, Redis), rounds=2),
        Chapter("Pipelined", on(pipelined, Raftkv, Redis)),
        Chapter(
            "Latency at a fixed rate",
            on(partial(latency.at_rates, rates=(1_000,), seconds=1.0), Raftkv, Redis, Nothing),
            rounds=2,
        ),
        Chapter("Leader killed", on(partial(failover.leader_killed, times=2), Raftkv, Etcd)),
    ]


def full() -> list[Chapter]:
    """Under forty minutes. What has targets comes first: on a slow machine the end is left out."""
    by_clients = partial(throughput.by_clients, clients=CLIENTS, seconds=1.2)
    pipelined = partial(throughput.pipelined, clients=64, pipeline=32, seconds=1.2)
    beside_redis = partial(throughput.as_redis_is_measured, pipeline=32, seconds=1.2)
    by_size = partial(throughput.by_size, sizes=SIZES, clients=8, seconds=1.0)
    return [
        Chapter("SET and GET", on(by_clients, Raftkv, Etcd, Redis, ZooKeeper, Sketch), rounds=3),
        Chapter("Pipelined", on(pipelined, Raftkv, Redis, Sketch), rounds=3),
        Chapter(BESIDE_REDIS, on(beside_redis, Raftkv, Redis, Sketch), rounds=3),
        Chapter("A dict in the program", embedded.turns(), rounds=2),
        Chapter("Leader killed", {
            **on(partial(failover.leader_killed, times=50, after_s=0.75), Raftkv),
            **on(partial(failover.leader_killed, times=50), Etcd),
        }),
        Chapter("Leader stopped", on(partial(failover.leader_stopped, times=10), Raftkv, Etcd)),
        Chapter("Leader frozen", on(partial(failover.leader_frozen, times=4), Raftkv, Etcd, ImpatientRaftkv, ImpatientEtcd)),
        Chapter("Checkpoints", {Raftkv.name: partial(compaction.checkpoints, keys=MILLION, seconds=10.0)}),
        Chapter(isolation.TITLE, {Raftkv.name: partial(isolation.neighbours, seconds=5.0)}),
        Chapter(overload.TITLE, on(partial(overload.beyond_capacity, seconds=3.0, settled_s=7.0), Raftkv)),
        Chapter("An empty follower", on(partial(restart.with_nothing, megabytes=300), Raftkv)),
        Chapter("Idle", {
            **on(partial(idle.idle, seconds=30.0), Raftkv),  # the system counts in steps of 10 ms: in 10 s, a tenth of the target
            **on(partial(idle.idle, seconds=10.0), Etcd, Redis, ZooKeeper),
        }),
        Chapter("Growth", {
            **on(partial(growth.by_keys, sizes=(10_000, 100_000, MILLION, 10 * MILLION), seconds=2.0, long_s=20.0, restarts=3), Raftkv),
            **on(partial(growth.by_keys, sizes=(10_000, MILLION), seconds=2.0, long_s=2.0), Etcd),
        }),
        Chapter("Latency at a fixed rate", {
            **on(partial(latency.at_rates, rates=RATES, seconds=3.0), Raftkv, Redis, Nothing),
            **on(partial(latency.of_etcd, rates=RATES, seconds=2.0), Etcd),
            **on(partial(latency.of_zookeeper, rate=RATES[0], seconds=4.0), ZooKeeper),
        }, rounds=2),
        Chapter("Size of the values", on(by_size, Raftkv, Etcd, Redis), rounds=2),
        Chapter("Other commands, 64 clients", {
            **on(partial(commands.all_kinds, seconds=1.0), Raftkv, Redis, Nothing),
            **on(partial(commands.of_etcd, seconds=1.0), Etcd),
        }, rounds=2),
        Chapter("Cost of a request", on(partial(cpu_cost.of_a_request, seconds=1.5), Raftkv, Etcd, Redis), rounds=2),
        Chapter("What the leader's processor time goes to", {Raftkv.name: stages.of_the_leader}),
        Chapter("Instructions for a request, without sockets and threads", {Raftkv.name: instructions.of_a_request}),
        Chapter(
            f"As etcdctl check perf, which asks etcd for {CHECK_PERF_LIMIT:,} a second at most",
            on(partial(throughput.like_check_perf, seconds=20.0), Raftkv, Etcd),
        ),
    ]  # fmt: skip


def against(other: type[Raftkv], rounds: int) -> list[Chapter]:
    """About twenty seconds a round."""

    def measure(servers: Raftkv, notebook: Notebook) -> None:
        throughput.by_clients(servers, notebook, clients=(1, 64), seconds=0.5)
        throughput.pipelined(servers, notebook, clients=64, pipeline=32, seconds=0.5)
        cpu_cost.of_a_request(servers, notebook, seconds=1.0)

    return [Chapter("Two versions", on(measure, Raftkv, other), rounds)]


def soak(minutes: float, rate: int) -> list[Chapter]:
    """As long as it is told."""
    return [Chapter("Soak", on(partial(long_load.soak, minutes=minutes, rate=rate), Raftkv))]


def only(chapters: Sequence[Chapter], systems: Sequence[str]) -> list[Chapter]:
    """`chapters` without the turns of any but `systems`; all of them when none is named."""
    if not systems:
        return list(chapters)
    left = [replace(one, turns={name: turn for name, turn in one.turns.items() if name in systems}) for one in chapters]
    return [chapter for chapter in left if chapter.turns]


def taking_part(chapters: Sequence[Chapter]) -> list[System]:
    """The systems that have a turn in any of `chapters`."""
    names = {name for chapter in chapters for name in chapter.turns}
    return [system for system in SYSTEMS if system.name in names]
