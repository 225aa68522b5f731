"""The scenarios, systems and rounds of each `raftkv bench` suite."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from raftkv_bench.loads.etcd_tools import CHECK_PERF_LIMIT
from raftkv_bench.results import Recorder
from raftkv_bench.scenarios import Scenario, System, on
from raftkv_bench.systems.baseline import Baseline
from raftkv_bench.systems.etcd import Etcd, ShortTimeoutEtcd
from raftkv_bench.systems.null import NullServer
from raftkv_bench.systems.raftkv import Raftkv, ShortTimeoutRaftkv, TlsRaftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.task_queues import Celery, RaftkvTasks, Rq, RqWithoutFork, SingleRaftkvTasks
from raftkv_bench.systems.zookeeper import ZooKeeper
from raftkv_bench.targets import REPLICATION_COST
from raftkv_bench.workloads import (
    commands,
    compaction,
    cpu_cost,
    embedded,
    failover,
    files,
    growth,
    idle,
    instructions,
    isolation,
    latency,
    overload,
    restart,
    scripts,
    shared_dict,
    stages,
    tasks,
    throughput,
)
from raftkv_bench.workloads import coordination as shared_state
from raftkv_bench.workloads import soak as long_load

SYSTEMS: tuple[System, ...] = (
    Raftkv,
    Etcd,
    Redis,
    ZooKeeper,
    embedded.PySyncObjFacts,
    Baseline,
    NullServer,
    ShortTimeoutRaftkv,
    ShortTimeoutEtcd,
    TlsRaftkv,
    SingleRaftkvTasks,
    Rq,
    RqWithoutFork,
    Celery,
)
CLIENTS = (1, 8, 64, 256, 1_000)
RATES = (1_000, 5_000)
MILLION = 1_000_000
LIMIT_S = {"quick": 100.0, "full": 2_300.0}
"""Time after which no trial starts, chosen so that the last trial ends within the suite's advertised duration."""
SIZES = (16, 1 << 10, 16 << 10, 128 << 10, 1 << 20)


def quick() -> list[Scenario]:
    """Return the quick suite, which takes under 2 minutes."""
    by_clients = partial(throughput.by_clients, clients=(1, 64), seconds=0.5)
    pipelined = partial(throughput.pipelined, clients=64, pipeline=32, seconds=0.5)
    return [
        Scenario("SET and GET", on(by_clients, Raftkv, Etcd, Redis), rounds=2),
        Scenario("Pipelined", on(pipelined, Raftkv, Redis)),
        Scenario(
            "Latency at a fixed rate",
            on(partial(latency.at_rates, rates=(1_000,), seconds=1.0), Raftkv, Redis, NullServer),
            rounds=2,
        ),
        Scenario("Leader killed", on(partial(failover.leader_killed, times=2), Raftkv, Etcd)),
    ]


def full() -> list[Scenario]:
    """Return the full suite. Scenarios with targets come first, because a slow machine skips the last ones."""
    return [*_scenarios_with_targets(), *_other_scenarios()]


def _scenarios_with_targets() -> list[Scenario]:
    by_clients = partial(throughput.by_clients, clients=CLIENTS, seconds=1.2)
    pipelined = partial(throughput.pipelined, clients=64, pipeline=32, seconds=1.2)
    replication_cost = partial(throughput.replication_cost, pipeline=32, seconds=1.2)
    return [
        Scenario("SET and GET", on(by_clients, Raftkv, Etcd, Redis, ZooKeeper, Baseline), rounds=3),
        Scenario("Pipelined", on(pipelined, Raftkv, Redis, Baseline), rounds=3),
        Scenario(REPLICATION_COST, on(replication_cost, Raftkv, Redis, Baseline), rounds=3),
        Scenario(scripts.TITLE, on(partial(scripts.ten_calls, clients=(1, 64), seconds=2.0), Raftkv, Redis), rounds=2),
        Scenario("Embedded dict", embedded.trials(), rounds=2),
        Scenario(
            "Leader killed",
            {
                **on(partial(failover.leader_killed, times=50, after_s=0.75), Raftkv),
                **on(partial(failover.leader_killed, times=50), Etcd),
            },
        ),
        Scenario("Leader stopped", on(partial(failover.leader_stopped, times=10), Raftkv, Etcd)),
        Scenario(
            "Leader frozen",
            on(partial(failover.leader_frozen, times=4), Raftkv, Etcd, ShortTimeoutRaftkv, ShortTimeoutEtcd),
        ),
        Scenario("Log compaction", {Raftkv.name: partial(compaction.during_compaction, keys=MILLION, seconds=10.0)}),
        Scenario(isolation.TITLE, {Raftkv.name: partial(isolation.neighbours, seconds=5.0)}),
        Scenario(overload.TITLE, on(partial(overload.beyond_capacity, seconds=3.0, settled_s=7.0), Raftkv)),
        Scenario("Empty follower catch-up", on(partial(restart.empty_follower, megabytes=300), Raftkv)),
        Scenario(
            "Idle",
            {
                # The kernel counts CPU time in 10 ms ticks. Over 10 s, one tick would be 10% of the target.
                **on(partial(idle.idle, seconds=30.0), Raftkv),
                **on(partial(idle.idle, seconds=10.0), Etcd, Redis, ZooKeeper),
            },
        ),
        Scenario(
            "Growth",
            {
                **on(
                    partial(
                        growth.by_keys,
                        sizes=(10_000, 100_000, MILLION, 10 * MILLION),
                        seconds=2.0,
                        long_s=20.0,
                        restarts=3,
                    ),
                    Raftkv,
                ),
                **on(partial(growth.by_keys, sizes=(10_000, MILLION), seconds=2.0, long_s=2.0), Etcd),
            },
        ),
    ]


def _other_scenarios() -> list[Scenario]:
    by_size = partial(throughput.by_size, sizes=SIZES, clients=8, seconds=1.0)
    return [
        Scenario(
            "Latency at a fixed rate",
            {
                **on(partial(latency.at_rates, rates=RATES, seconds=3.0), Raftkv, Redis, NullServer),
                **on(partial(latency.measure_etcd, rates=RATES, seconds=2.0), Etcd),
                **on(partial(latency.measure_zookeeper, rate=RATES[0], seconds=4.0), ZooKeeper),
            },
            rounds=2,
        ),
        Scenario("TLS", on(partial(throughput.by_clients, clients=(1, 64), seconds=1.0), Raftkv, TlsRaftkv), rounds=2),
        Scenario("Value size", on(by_size, Raftkv, Etcd, Redis), rounds=2),
        Scenario(
            "Other commands, 64 clients",
            {
                **on(partial(commands.all_kinds, seconds=1.0), Raftkv, Redis, NullServer),
                **on(partial(commands.measure_etcd, seconds=1.0), Etcd),
            },
            rounds=2,
        ),
        Scenario("CPU time per request", on(partial(cpu_cost.per_request, seconds=1.5), Raftkv, Etcd, Redis), rounds=2),
        Scenario("Leader CPU profile", {Raftkv.name: stages.profile_leader}),
        Scenario("Instructions per request, excluding sockets and threads", {Raftkv.name: instructions.per_request}),
        Scenario(
            f"Load of etcdctl check perf, which caps etcd at {CHECK_PERF_LIMIT:,} writes/s",
            on(partial(throughput.like_check_perf, seconds=20.0), Raftkv, Etcd),
        ),
    ]


def coordination() -> list[Scenario]:
    """Return the suite for locks, watches, leases and tasks."""
    handoffs = partial(shared_state.lock_handoffs, clients=(8, 64), seconds=1.5)
    delivery = partial(shared_state.watch_delivery, watchers=100, seconds=3.0)
    leases = partial(shared_state.live_leases, leases=10_000, ttl_s=10)
    empty = partial(tasks.empty_tasks, tasks=4_000, processes=4, seconds=3.0)
    backlog = partial(tasks.backlog, sizes=(100, MILLION), claims=1_000)
    return [
        Scenario(shared_state.LOCKS, on(handoffs, Raftkv, Etcd)),
        Scenario(shared_state.WATCHES, on(delivery, Raftkv, Etcd)),
        Scenario(shared_state.LEASES, on(leases, Raftkv, Etcd)),
        Scenario(tasks.THROUGHPUT, on(empty, RaftkvTasks, SingleRaftkvTasks, Rq, RqWithoutFork, Celery)),
        Scenario(tasks.DEAD_WORKER, on(partial(tasks.dead_worker, lease_s=2.0, times=3), RaftkvTasks)),
        Scenario(tasks.BACKLOG, on(backlog, SingleRaftkvTasks)),
    ]


def file_system(mebibytes: int, others: int) -> list[Scenario]:
    """Return the suite for the file system, with a file of `mebibytes` and a listing beside `others` files."""
    return [
        Scenario(files.LARGE_FILE, on(partial(files.large_file, mebibytes=mebibytes), Raftkv)),
        Scenario(files.LISTING, on(partial(files.listing, others=others, times=1_000), Raftkv)),
    ]


def replicated_dict(seconds: float) -> list[Scenario]:
    """Return the suite for the replicated dict's changes and for a shared node."""
    return [
        Scenario(shared_dict.CHANGES, on(partial(shared_dict.changes, seconds=seconds), Raftkv), rounds=2),
        Scenario(shared_dict.SHARED, {Raftkv.name: partial(shared_dict.shared_node, seconds=seconds)}, rounds=2),
    ]


def against(other: type[Raftkv], rounds: int) -> list[Scenario]:
    """Return the suite that compares this raftkv with `other`. A round takes about 20 seconds."""

    def measure(servers: Raftkv, recorder: Recorder) -> None:
        throughput.by_clients(servers, recorder, clients=(1, 64), seconds=0.5)
        throughput.pipelined(servers, recorder, clients=64, pipeline=32, seconds=0.5)
        cpu_cost.per_request(servers, recorder, seconds=1.0)

    return [Scenario("Two versions", on(measure, Raftkv, other), rounds)]


def soak(minutes: float, rate: int) -> list[Scenario]:
    """Return the soak suite."""
    return [Scenario("Soak", on(partial(long_load.soak, minutes=minutes, rate=rate), Raftkv))]


def only(scenarios: Sequence[Scenario], systems: Sequence[str]) -> list[Scenario]:
    """Restrict `scenarios` to the trials of `systems`. An empty list keeps all trials."""
    if not systems:
        return list(scenarios)
    left = [
        replace(one, trials={name: trial for name, trial in one.trials.items() if name in systems}) for one in scenarios
    ]
    return [scenario for scenario in left if scenario.trials]


def participants(scenarios: Sequence[Scenario]) -> list[System]:
    """Return the systems that have a trial in any of `scenarios`."""
    names = {name for scenario in scenarios for name in scenario.trials}
    return [system for system in SYSTEMS if system.name in names]
