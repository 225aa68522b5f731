"""Throughput, memory, disk use and restart time as the data grows."""

import time
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Node, ReplicatedServers
from raftkv_bench.workloads.idle import wait_until_idle
from raftkv_bench.workloads.restart import crash_restart

MAX_FILL_S = 300.0


def by_keys(
    servers: ReplicatedServers,
    recorder: Recorder,
    *,
    sizes: Sequence[int],
    seconds: float,
    long_s: float,
    restarts: int = 1,
) -> None:
    """Measure at increasing key counts.

    Throughput is measured twice per size: right after loading, and again once the servers are idle. The first
    measurement takes twice `seconds`, because it depends heavily on whether a compaction is running.

    Args:
        sizes: Key counts in ascending order. The workload stops at the first that would take more than `MAX_FILL_S` to
            load.
        seconds: Duration of each load.
        long_s: Duration of the second measurement for the first and last size. It must be long enough to include
            deferred work such as compactions.
        restarts: Follower restarts per size. Each follows a load, because restart time depends on how much of the log
            is replayed.
    """
    existing, rate = 0, float("inf")
    for keys in sizes:
        if (keys - existing) / rate > MAX_FILL_S:
            recorder.skip(f"{keys:,} keys, which would take {(keys - existing) / rate / 60:.0f} minutes to write")
            return
        recorder.set_status(f"writing up to {keys:,} keys")
        began = time.perf_counter()
        rate = servers.fill(keys) / (time.perf_counter() - began)
        existing = keys
        at = (keys, "keys")
        recorder.figure(f"keys added {servers.filled}", rate, "/s", *at)
        load = Load("SET", 64, seconds, keys=keys)
        after_loading = replace(load, seconds=2 * seconds)
        recorder.figure(
            "SET, 64 clients, right after loading", servers.closed_loop(after_loading).per_second, "/s", *at
        )
        recorder.set_status("waiting for the servers to become idle")
        wait_until_idle(servers)
        measured = servers.closed_loop(replace(load, seconds=long_s) if keys in (sizes[0], sizes[-1]) else load)
        recorder.figure("SET, 64 clients", measured.per_second, "/s", *at, client_cores=measured.client_cores)
        recorder.figure("peak server memory", max(map(servers.peak_bytes, servers.nodes)) / 1e6, "MB", *at)
        recorder.figure(
            "final memory, excluding mapped files", max(map(servers.anonymous_bytes, servers.nodes)) / 1e6, "MB", *at
        )
        recorder.figure("disk of the largest server", max(_disk_bytes(node) for node in servers.nodes) / 1e6, "MB", *at)
        for number in range(restarts):
            if number:
                servers.closed_loop(load)
            crash_restart(servers, recorder, keys=keys)


def _disk_bytes(node: Node) -> int:
    """Return the disk space allocated to the files of `node`."""
    total = 0
    for path in node.directory.rglob("*"):
        try:
            total += _allocated(path)
        except FileNotFoundError:  # the node has just deleted it
            continue
    return total


def _allocated(path: Path) -> int:
    found = path.stat()
    return getattr(found, "st_blocks", -(-found.st_size // 512)) * 512
