"""How long a request takes when requests come at a fixed rate, whether the ones before were answered or not."""

from __future__ import annotations

from collections.abc import Sequence

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.closed_loop import KEYS, Load, Measured
from raftkv_bench.loads.etcd_tools import paced
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import Servers
from raftkv_bench.systems.zookeeper import MOST_UNDER_WAY, ZooKeeper

CONNECTIONS = 64
SHOWN = {"p50": 50.0, "p99": 99.0, "p99.9": 99.9}


def at_rates(servers: Servers, notebook: Notebook, *, rates: Sequence[int], seconds: float) -> None:
    """SET of 100 bytes, at each of `rates`, which are requests a second."""
    port = servers.wait_for_leader().client_port
    requests = [encode(b"SET", key(number), b"x" * 100) for number in range(KEYS)]
    for rate in rates:
        notebook.say(f"SET, {rate:,} a second")
        outcome = generate(Plan(port, requests, CONNECTIONS, seconds, rate))
        name = f"SET, {rate:,} a second"
        notebook.figure(f"{name}: done", outcome.in_time / seconds, "/s")
        notebook.latencies(name, outcome.histogram)
        for shown, value in zip(SHOWN, percentiles_ms([outcome.histogram], SHOWN.values()), strict=True):
            notebook.figure(f"{name}: {shown}", value, "ms", client_cores=outcome.client_cores)
        notebook.figure(f"{name}: sent late by, p99", outcome.late_ms, "ms")


def of_etcd(servers: Etcd, notebook: Notebook, *, rates: Sequence[int], seconds: float) -> None:
    """As near to that as etcd's own tool comes. It leaves out what it is too late for, which flatters etcd: `done` tells how much."""
    for rate in rates:
        name = f"SET, {rate:,} a second"
        notebook.say(name)
        _note(notebook, name, paced(servers.endpoints, Load("SET", CONNECTIONS, seconds), rate))


def of_zookeeper(servers: ZooKeeper, notebook: Notebook, *, rate: int, seconds: float) -> None:
    """By kazoo, which has little more to give than a thousand a second. A load as long comes first, in which Java compiles."""
    name = f"SET, {rate:,} a second"
    notebook.say(name)
    servers.closed_loop(Load("SET", CONNECTIONS, seconds))
    _note(notebook, name, kazoo_load(servers.wait_for_leader().client_port, Load("SET", MOST_UNDER_WAY, seconds), rate))


def _note(notebook: Notebook, name: str, measured: Measured) -> None:
    notebook.figure(f"{name}: done", measured.per_second, "/s")
    notebook.figure(f"{name}: p50", measured.p50_ms, "ms", client_cores=measured.client_cores)
    notebook.figure(f"{name}: p99", measured.p99_ms, "ms", client_cores=measured.client_cores)
