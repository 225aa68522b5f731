"""What a request costs the servers: processor time, which depends little on who else is busy on the machine."""

from __future__ import annotations

from raftkv_bench.loads.closed_loop import KEYS, Load
from raftkv_bench.results import Notebook
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.idle import usages

CLIENTS = 64
CPU_UNIT = "us"


def of_a_request(servers: Servers, notebook: Notebook, *, seconds: float) -> None:
    """Microseconds of all servers together, for a SET and for a GET of 100 bytes."""
    servers.fill(KEYS)
    for operation in ("SET", "GET"):
        notebook.say(operation)
        before = sum(one.cpu_s for one in usages(servers))
        measured = servers.closed_loop(Load(operation, CLIENTS, seconds))
        used = sum(one.cpu_s for one in usages(servers)) - before
        notebook.figure(f"processor time of all servers, {operation}", used / measured.requests * 1e6, CPU_UNIT)
