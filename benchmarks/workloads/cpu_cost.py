"""Server CPU time per request and memory, which depend little on other load on the machine."""

from itertools import count

from raftkv_bench.loads.closed_loop import KEYS, Load
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.idle import usages

PER_NODE = "Memory and CPU time of each node, 64 clients"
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


def per_node(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure each server's CPU time per SET and per GET of 100 bytes, and its resident memory afterwards."""
    leader = servers.wait_for_leader()
    followers = (f"follower {number}" for number in count(1))
    roles = ["leader" if node is leader else next(followers) for node in servers.nodes]
    rows: list[tuple[str, float, str]] = []
    for operation in ("SET", "GET"):
        recorder.set_status(operation)
        if operation == "GET":
            servers.closed_loop(Load(operation, 1, 0))  # writes the keys that are read
        before = usages(servers)
        requests = servers.closed_loop(Load(operation, CLIENTS, seconds)).requests
        for role, old, new in zip(roles, before, usages(servers), strict=True):
            rows.append((f"{role}: CPU time per {operation}", (new.cpu_s - old.cpu_s) / requests * 1e6, CPU_UNIT))
    for role, usage in zip(roles, usages(servers), strict=True):
        rows.append((f"{role}: memory", usage.resident_bytes / 1e6, "MB"))
    for row in sorted(rows, key=lambda row: (not row[0].startswith("leader"), row[0])):
        recorder.figure(*row)
