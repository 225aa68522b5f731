"""Long-running load on one cluster, to detect slowdowns, memory growth and unexpected elections."""

import time

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads.commands import BATCH_NAME, CONNECTIONS, DISTINCT_REQUESTS, KINDS
from raftkv_bench.workloads.idle import usages

PERCENTILES = {"p50": 50.0, "p99": 99.0, "slowest": 100.0}


def soak(servers: Raftkv, recorder: Recorder, *, minutes: float, rate: int, step_s: float = 60.0) -> None:
    """Send a mix of commands for `minutes`, at `rate` per second or, if `rate` is 0, in a closed loop.

    Figures are recorded per interval of about `step_s` seconds. The set of keys is constant, so any memory growth is a
    leak.
    """
    singles = [kind for name, kind in KINDS.items() if kind.replies == 1 and name != BATCH_NAME]
    requests = [kind.request(number) for number in range(DISTINCT_REQUESTS) for kind in singles]
    port = servers.wait_for_leader().client_port
    term = _term(servers)
    began = time.monotonic()
    steps = max(1, round(minutes * 60 / step_s))
    step_s = minutes * 60 / steps
    for step in range(1, steps + 1):
        recorder.set_status(f"{step} of {steps}")
        before = sum(one.cpu_s for one in usages(servers))
        outcome = generate(Plan(port, requests, CONNECTIONS, step_s, rate or None, warm_up_s=0.0))
        recorder.latencies(f"{rate:,} requests/s" if rate else f"{CONNECTIONS} clients", outcome.histogram)
        recorder.figure("requests", outcome.per_second, "/s", client_cores=outcome.client_cores)
        minute = (time.monotonic() - began) / 60
        for shown, value in zip(PERCENTILES, percentiles_ms([outcome.histogram], PERCENTILES.values()), strict=True):
            recorder.figure(f"{shown} per interval", value, "ms", client_cores=outcome.client_cores)
            recorder.point(f"latency, {shown}", "minutes", "ms", minute, value)
        after = usages(servers)
        busy = (sum(one.cpu_s for one in after) - before) / step_s + outcome.client_cores
        recorder.figure("CPU of servers and load", busy, "cores")
        resident_mb = max(one.resident_bytes for one in after) / 1e6
        recorder.point("memory of the largest node", "minutes", "MB", minute, resident_mb)
        if step in (1, steps):
            recorder.figure(f"memory after the {'first' if step == 1 else 'last'} interval", resident_mb, "MB")
    recorder.figure("elections", _term(servers) - term, "elections")


def _term(servers: Raftkv) -> int:
    status = servers.status(servers.wait_for_leader())
    return int(str(status["term"])) if status is not None else 0
