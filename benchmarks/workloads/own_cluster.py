"""Throughput of a user's running cluster, with the load of `raftkv bench load`."""

from __future__ import annotations

from pathlib import Path

from raftkv.client.url import parse_url
from raftkv_bench.cluster_load import text
from raftkv_bench.cluster_load.interrupts import counting_signals
from raftkv_bench.cluster_load.nodes import RAFTKV
from raftkv_bench.cluster_load.plan import Plan
from raftkv_bench.cluster_load.result import Result
from raftkv_bench.cluster_load.run import Observer, run
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.workloads.throughput import record_measured

KEYS = 1_000


def measure(directory: Path, recorder: Recorder, *, server: str, seconds: float) -> None:
    """Measure SET and GET at `server`. Each load deletes its keys, also after an error or an interrupt."""
    recorder.generator("raftkv bench load")
    if parse_url(server).spread is not None:
        recorder.warn("spread in the URL is ignored: the load goes only to leaders")
    for count in (1, 64):
        for load in (Load("SET", count, seconds), Load("GET", count, seconds)):
            recorder.set_status(load.label)
            result = _run(server, load)
            if result.keys_left:
                raise BenchmarkFailed(f"the keys {result.prefix}* may remain")
            if result.p50_ms is None or result.p99_ms is None:
                raise BenchmarkFailed(f"every {load.operation} failed: {', '.join(result.errors_by_kind)}")
            if result.errors:
                recorder.warn(f"{load.label}: {result.errors:,} requests failed, and do not count towards the rate")
            if any(one.product != RAFTKV for one in result.servers):
                recorder.warn(f"the figures under raftkv are those of {text.products(result.servers)}")
            measured = Measured(result.rate, result.p50_ms, result.p99_ms, result.client_cores, builtin_generator=True)
            record_measured(recorder, load.operation, measured, count, "clients")


def _run(server: str, load: Load) -> Result:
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
            return run(parse_url(server), plan, Observer(), interrupts, always_xx=True)
        finally:
            if interrupts.count:
                raise KeyboardInterrupt
