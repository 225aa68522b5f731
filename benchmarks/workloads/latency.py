"""Open-loop latency: requests are sent at a fixed rate, whether or not earlier ones were answered."""

from collections.abc import Sequence
from importlib.util import find_spec

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.closed_loop import KEYS, Load, Measured
from raftkv_bench.loads.etcd_tools import paced
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.loads.kazoo_client import kazoo_load
from raftkv_bench.polling import NotMeasured
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import Servers
from raftkv_bench.systems.zookeeper import MAX_IN_FLIGHT, ZooKeeper

CONNECTIONS = 64
PERCENTILES = {"p50": 50.0, "p99": 99.0, "p99.9": 99.9}


def at_rates(servers: Servers, recorder: Recorder, *, rates: Sequence[int], seconds: float) -> None:
    """Measure SETs of 100 bytes at each of `rates`, in requests per second."""
    if find_spec("hdrh") is None:
        raise NotMeasured("for latency at a fixed rate, run pip install hdrhistogram")
    port = servers.wait_for_leader().client_port
    requests = [encode(b"SET", key(number), b"x" * 100) for number in range(KEYS)]
    for rate in rates:
        recorder.set_status(f"SET at {rate:,}/s")
        outcome = generate(Plan(port, requests, CONNECTIONS, seconds, rate))
        name = f"SET at {rate:,}/s"
        recorder.figure(f"{name}: completed", outcome.in_time / seconds, "/s")
        recorder.latencies(name, outcome.histogram)
        for shown, value in zip(PERCENTILES, percentiles_ms([outcome.histogram], PERCENTILES.values()), strict=True):
            recorder.figure(f"{name}: {shown}", value, "ms", client_cores=outcome.client_cores)
        recorder.figure(f"{name}: send lag, p99", outcome.late_ms, "ms")


def measure_etcd(servers: Etcd, recorder: Recorder, *, rates: Sequence[int], seconds: float) -> None:
    """Approximate an open loop with etcd's `benchmark`.

    The tool drops the requests that it is too late to send, which flatters etcd. The `completed` figure shows by how
    much.
    """
    for rate in rates:
        name = f"SET at {rate:,}/s"
        recorder.set_status(name)
        _record(recorder, name, paced(servers.endpoints, Load("SET", CONNECTIONS, seconds), rate))


def measure_zookeeper(servers: ZooKeeper, recorder: Recorder, *, rate: int, seconds: float) -> None:
    """Measure with kazoo, which manages little more than 1,000 requests/s, after a JVM warm-up of equal length."""
    name = f"SET at {rate:,}/s"
    recorder.set_status(name)
    servers.closed_loop(Load("SET", CONNECTIONS, seconds))
    _record(
        recorder, name, kazoo_load(servers.wait_for_leader().client_port, Load("SET", MAX_IN_FLIGHT, seconds), rate)
    )


def _record(recorder: Recorder, name: str, measured: Measured) -> None:
    recorder.figure(f"{name}: completed", measured.per_second, "/s")
    recorder.figure(f"{name}: p50", measured.p50_ms, "ms", client_cores=measured.client_cores)
    recorder.figure(f"{name}: p99", measured.p99_ms, "ms", client_cores=measured.client_cores)
