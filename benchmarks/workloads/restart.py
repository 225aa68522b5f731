"""Nodes that come back: after a crash with all their data, or with none."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable

from raftkv_bench.polling import wait_for
from raftkv_bench.results import Notebook
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node, ReplicatedServers
from raftkv_bench.workloads.failover import writing


def after_a_crash(servers: ReplicatedServers, notebook: Notebook, *, keys: int) -> None:
    """Kill a follower that has `keys` keys, start it, and wait until it has caught up."""
    notebook.say(f"writing {keys:,} keys")
    servers.fill(keys)
    notebook.figure("restart", _restart_s(servers, _follower(servers)), "s", keys, "keys")


def with_nothing(servers: Raftkv, notebook: Notebook, *, megabytes: int, value_bytes: int = 1_000) -> None:
    """A follower that lost `megabytes` gets them from the leader, which serves writes meanwhile, and takes its old place."""
    notebook.say(f"writing {megabytes:,} MB")
    servers.fill(megabytes * 1_000_000 // value_bytes, value_bytes)
    follower = _follower(servers)
    servers.kill(follower)
    shutil.rmtree(follower.directory)
    notebook.say("a follower gets everything")
    with writing(servers, [node for node in servers.nodes if node != follower]) as written:
        wait_for("writes", lambda: len(written.acknowledged) > 1)
        took = _started_s(servers, follower, servers.replace)
    notebook.figure("an empty follower catches up", megabytes / took, "MB/s")
    notebook.figure("writes meanwhile", len(written.acknowledged) / took, "/s")
    notebook.figure("slowest write meanwhile", max(written.took) * 1000, "ms")


def _follower(servers: ReplicatedServers) -> Node:
    leader = servers.wait_for_leader()
    follower = next(node for node in servers.nodes if node != leader)
    servers.wait_until_caught_up(follower)
    return follower


def _restart_s(servers: ReplicatedServers, node: Node) -> float:
    servers.kill(node)
    return _started_s(servers, node)


def _started_s(servers: ReplicatedServers, node: Node, then: Callable[[Node], None] = lambda node: None) -> float:
    """Seconds from the start of `node`, which `then` is done to, until it has what the others had."""
    began = time.perf_counter()
    servers.start(node)
    then(node)
    servers.wait_until_caught_up(node)
    return time.perf_counter() - began
