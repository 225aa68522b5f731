"""Server CPU time per request, which depends little on other load on the machine."""

from __future__ import annotations

from raftkv_bench.loads.closed_loop import KEYS, Load
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.idle import usages

CLIENTS = 64
CPU_UNIT = "us"


def per_request(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure the combined CPU time of all servers, in microseconds, per SET and per GET of 100 bytes."""
    servers.fill(KEYS)
    for operation in ("SET", "GET"):
        recorder.set_status(operation)
        before = sum(one.cpu_s for one in usages(servers))
        measured = servers.closed_loop(Load(operation, CLIENTS, seconds))
        used = sum(one.cpu_s for one in usages(servers)) - before
        recorder.figure(f"CPU time of all servers, {operation}", used / measured.requests * 1e6, CPU_UNIT)
