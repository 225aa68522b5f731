"""Follower recovery: a restart after a crash, and catch-up from an empty data directory."""

import shutil
import time
from collections.abc import Callable

from raftkv_bench.polling import wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node, ReplicatedServers
from raftkv_bench.workloads.failover import writing


def crash_restart(servers: ReplicatedServers, recorder: Recorder, *, keys: int) -> None:
    """Kill a follower that holds `keys` keys, restart it, and measure the time until it has caught up."""
    recorder.set_status(f"writing {keys:,} keys")
    servers.fill(keys)
    recorder.figure("restart", _restart_s(servers, _follower(servers)), "s", keys, "keys")


def empty_follower(servers: Raftkv, recorder: Recorder, *, megabytes: int, value_bytes: int = 1_000) -> None:
    """Wipe a follower that holds `megabytes` of data, and time its replacement while the cluster serves writes."""
    recorder.set_status(f"writing {megabytes:,} MB")
    servers.fill(megabytes * 1_000_000 // value_bytes, value_bytes)
    follower = _follower(servers)
    servers.kill(follower)
    shutil.rmtree(follower.directory)
    recorder.set_status("the empty follower is catching up")
    with writing(servers, [node for node in servers.nodes if node != follower]) as written:
        wait_for("writes", lambda: len(written.acknowledged) > 1)
        took = _started_s(servers, follower, servers.replace)
    recorder.figure("catch-up rate", megabytes / took, "MB/s")
    recorder.figure("writes during catch-up", len(written.acknowledged) / took, "/s")
    recorder.figure("slowest write during catch-up", max(written.took) * 1000, "ms")


def _follower(servers: ReplicatedServers) -> Node:
    leader = servers.wait_for_leader()
    follower = next(node for node in servers.nodes if node != leader)
    servers.wait_until_caught_up(follower)
    return follower


def _restart_s(servers: ReplicatedServers, node: Node) -> float:
    servers.kill(node)
    return _started_s(servers, node)


def _started_s(servers: ReplicatedServers, node: Node, then: Callable[[Node], None] = lambda node: None) -> float:
    """Start `node`, call `then(node)`, and return the seconds until the node has caught up."""
    began = time.perf_counter()
    servers.start(node)
    then(node)
    servers.wait_until_caught_up(node)
    return time.perf_counter() - began
