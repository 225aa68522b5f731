"""What clients notice while nodes take checkpoints: the same load at a fixed rate, with them and without.

A checkpoint is the state made durable, so that the log can be cut behind it; where a copy is needed it is linked. One that is to be sent to
another node is read through and checked besides, which grows with the keys: that is part of what an empty follower takes (restart.py).
"""

from __future__ import annotations

import os
import time
from pathlib import Path, PurePath

from raftkv.kv.rows import value_key
from raftkv.storage.store import RocksStore
from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.machine import fsyncs_beside
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads.idle import rest

RATE = 1_000
EVERY_S = 1.0
"""How often each node takes a checkpoint, about."""
UNFLUSHED_KEYS = 40_000
"""So many nearly fill what the state holds in memory before it writes it by itself."""


class _Without(Raftkv):
    options = ("--compact-entries", "1000000000", "--compact-bytes", "1000000000000")


def checkpoints(directory: Path, notebook: Notebook, *, keys: int, seconds: float) -> None:
    """The slowest answers at `RATE` requests a second, on nodes with `keys` keys: first without a checkpoint, which tells how fast the log
    grows on this machine, then with one every `EVERY_S` seconds."""
    growth = _measure(_Without(directory / "without"), notebook, "no checkpoint", keys, seconds)

    class With(Raftkv):
        options = ("--compact-entries", str(max(1, round(growth * EVERY_S))))

    _measure(With(directory / "with"), notebook, "a checkpoint a second", keys, seconds)
    _time_checkpoints(next((directory / "with").glob("*/state/gen-*")), notebook, keys)


def _time_checkpoints(state: Path, notebook: Notebook, keys: int) -> None:
    """Note how long it takes to make all of the `state` that a node has left durable, and to link a copy of it."""
    store = RocksStore(state)
    try:
        for round_ in range(3):
            store.write({value_key(key(number)): os.urandom(100) for number in range(min(keys, UNFLUSHED_KEYS))})
            began = time.perf_counter()
            store.flush()
            store.checkpoint(PurePath(f"copy{round_}"))
            notebook.figure("one checkpoint takes", (time.perf_counter() - began) * 1000, "ms", keys, "keys")
    finally:
        store.close()


def _measure(nodes: Raftkv, notebook: Notebook, what: str, keys: int, seconds: float) -> float:
    """Note what clients see of `nodes`. How many entries a second the log grows by: requests that come together share one."""
    requests = [encode(b"SET", key(number), os.urandom(100)) for number in range(0, keys, max(1, keys // 10_000))]
    with nodes as servers:
        notebook.say(f"{what}: writing {keys:,} keys")
        servers.fill(keys)
        rest(servers)
        leader = servers.wait_for_leader()
        taken, applied = _taken(servers), servers.applied(leader)
        notebook.say(f"{what}: {RATE:,} requests a second")
        with fsyncs_beside(servers.nodes[0].directory.parent) as fsyncs:
            outcome = generate(Plan(leader.client_port, requests, 64, seconds, RATE, warm_up_s=0.0))
        taken, applied = _taken(servers) - taken, servers.applied(leader) - applied
    if (taken == 0) != isinstance(nodes, _Without):
        raise BenchmarkFailed(f"{taken} checkpoints were taken where there was to be {what}")
    notebook.latencies(f"SET, {RATE:,} a second, {keys:,} keys, {what}", outcome.histogram)
    p99, slowest = percentiles_ms([outcome.histogram], [99, 100])
    notebook.figure(f"{what}: taken by all nodes", taken, "checkpoints", keys, "keys")
    notebook.figure(f"{what}: p99", p99, "ms", keys, "keys")
    notebook.figure(f"{what}: slowest", slowest, "ms", keys, "keys")
    notebook.figure(f"{what}: slowest fsync of 4 KiB by others", max(fsyncs), "ms", keys, "keys")
    return applied / seconds


def _taken(servers: Raftkv) -> int:
    """How many checkpoints the nodes have logged."""
    return sum(node.directory.with_suffix(".log").read_bytes().count(b"log_compacted") for node in servers.nodes)
