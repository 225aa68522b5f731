"""What changes when the data grows: throughput, memory, disk, and the time that a node takes to come back."""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.results import Notebook
from raftkv_bench.systems.servers import Node, ReplicatedServers
from raftkv_bench.workloads.idle import rest
from raftkv_bench.workloads.restart import after_a_crash

PATIENCE_S = 300.0


def by_keys(
    servers: ReplicatedServers,
    notebook: Notebook,
    *,
    sizes: Sequence[int],
    seconds: float,
    long_s: float,
    restarts: int = 1,
) -> None:
    """The same with each number of keys of `sizes`, which grow, as long as it takes no more than `PATIENCE_S` to write them. Each load
    takes `seconds`; that of the first and of the last size, once the servers are at rest, `long_s`: enough for what they put off. Right
    after keys were added it takes twice `seconds`, for it depends much on whether a compaction is under way. Each of the
    `restarts` comes after a load, for it depends on how much of the log has to be applied again."""
    there, rate = 0, float("inf")
    for keys in sizes:
        if (keys - there) / rate > PATIENCE_S:
            notebook.skip(f"{keys:,} keys, which would take {(keys - there) / rate / 60:.0f} minutes to write")
            return
        notebook.say(f"writing up to {keys:,} keys")
        began = time.perf_counter()
        rate = servers.fill(keys) / (time.perf_counter() - began)
        there = keys
        at = (keys, "keys")
        notebook.figure(f"keys added {servers.filled}", rate, "/s", *at)
        load = Load("SET", 64, seconds, keys=keys)
        at_once = replace(load, seconds=2 * seconds)
        notebook.figure("SET, 64 clients, at once", servers.closed_loop(at_once).per_second, "/s", *at)
        notebook.say("waiting until the servers have put in order what was written")
        rest(servers)
        measured = servers.closed_loop(replace(load, seconds=long_s) if keys in (sizes[0], sizes[-1]) else load)
        notebook.figure("SET, 64 clients", measured.per_second, "/s", *at, client_cores=measured.client_cores)
        notebook.figure("most memory of a server", max(map(servers.peak_bytes, servers.nodes)) / 1e6, "MB", *at)
        notebook.figure(
            "memory in the end, without mapped files", max(map(servers.anonymous_bytes, servers.nodes)) / 1e6, "MB", *at
        )
        notebook.figure("disk of the largest server", max(_disk_bytes(node) for node in servers.nodes) / 1e6, "MB", *at)
        for number in range(restarts):
            if number:
                servers.closed_loop(load)
            after_a_crash(servers, notebook, keys=keys)


def _disk_bytes(node: Node) -> int:
    """What the files of `node` take on the disk."""
    total = 0
    for path in node.directory.rglob("*"):
        try:
            total += _allocated(path)
        except FileNotFoundError:  # the node has removed it meanwhile
            continue
    return total


def _allocated(path: Path) -> int:
    found = path.stat()
    return getattr(found, "st_blocks", -(-found.st_size // 512)) * 512
