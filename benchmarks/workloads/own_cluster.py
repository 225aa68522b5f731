"""Throughput of a user's running cluster, with the load of `raftkv bench load`."""

import sys
from pathlib import Path

from raftkv.client.url import parse_url
from raftkv_bench.cluster_load import text
from raftkv_bench.cluster_load.clients import NoConnections
from raftkv_bench.cluster_load.interrupts import counting_signals
from raftkv_bench.cluster_load.nodes import RAFTKV
from raftkv_bench.cluster_load.plan import Plan
from raftkv_bench.cluster_load.result import Result
from raftkv_bench.cluster_load.routing import NoRoute
from raftkv_bench.cluster_load.run import NoRoom, Observer, run
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.workloads import own_cluster_client
from raftkv_bench.workloads.throughput import record_measured

KEYS = 1_000


class _Warner(Observer):
    """Shows a warning before the first write, and keeps it for the report."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder

    def on_risk(self, warning: str) -> None:
        if self._recorder.warn(warning):
            print(f"warning: {warning}", file=sys.stderr, flush=True)


def measure(directory: Path, recorder: Recorder, *, server: str, seconds: float) -> None:
    """Measure SET and GET at `server`. Each load deletes its keys, also after an error or an interrupt."""
    reason = "the URL has spread"
    if parse_url(server).spread is None:
        try:
            _measure_with_load(recorder, server, seconds)
            return
        except (NoConnections, NoRoom, NoRoute) as error:
            reason = str(error).partition("; lower --")[0]  # those options belong to `bench load`
    recorder.warn(f"these figures are limited by the Python client, which was used because {reason}")
    own_cluster_client.measure(directory, recorder, server=server, seconds=seconds)


def _measure_with_load(recorder: Recorder, server: str, seconds: float) -> None:
    """Record nothing unless every load has run."""
    results = []
    for load in (Load(operation, count, seconds) for count in (1, 64) for operation in ("SET", "GET")):
        recorder.set_status(load.label)
        result = _run(server, load, _Warner(recorder))
        if result.keys_left:
            raise BenchmarkFailed(f"the keys {result.prefix}* may remain")
        if result.p50_ms is None or result.p99_ms is None:
            raise BenchmarkFailed(f"every {load.operation} failed: {', '.join(result.errors_by_kind)}")
        measured = Measured(result.rate, result.p50_ms, result.p99_ms, result.client_cores, builtin_generator=True)
        results.append((load, result, measured))
    recorder.generator("raftkv bench load")
    for load, result, measured in results:
        if result.errors:
            recorder.warn(f"{load.label}: {result.errors:,} requests failed, and do not count towards the rate")
        if any(one.product != RAFTKV for one in result.servers):
            recorder.warn(f"the figures under raftkv are those of {text.products(result.servers)}")
        record_measured(recorder, load.operation, measured, load.clients, "clients")


def _run(server: str, load: Load, observer: Observer) -> Result:
    reads_percent = 100 if load.operation == "GET" else 0
    plan = Plan(
        clients=load.clients,
        keys=KEYS,
        value_bytes=VALUE_BYTES,
        reads_percent=reads_percent,
        duration_s=load.seconds,
        check=False,
    )
    with counting_signals() as interrupts:
        try:
            return run(parse_url(server), plan, observer, interrupts, always_xx=True)
        finally:
            if interrupts.count:
                raise KeyboardInterrupt
