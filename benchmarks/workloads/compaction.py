"""Client latency at a fixed request rate, with and without log compaction.

A compaction makes the state durable so that the log up to that point can be deleted. Where a copy of the state is
needed, it is hard-linked. A snapshot for another node is also read and verified, which takes longer with more keys.

The log compaction runs once per second. A separate writer fsyncs 4 KiB on the same disk, to show when the disk itself
stalls.
"""

import os
import time
from pathlib import Path, PurePath

from raftkv.kv.rows.encoding import value_key
from raftkv.storage.state.rocksdb import RocksStore
from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.machine import concurrent_fsyncs
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads.idle import wait_until_idle

RATE = 1_000
EVERY_S = 1.0
"""Approximate interval between compactions on each node."""
UNFLUSHED_KEYS = 40_000
"""This many keys nearly fill the store's memtable without triggering an automatic flush."""


class _NoCompaction(Raftkv):
    options = ("--compact-entries", "1000000000", "--compact-bytes", "1000000000000")


def during_compaction(directory: Path, recorder: Recorder, *, keys: int, seconds: float) -> None:
    """Measure tail latency at `RATE` requests per second on nodes with `keys` keys.

    The first run has no compaction and shows how fast the log grows on this machine. The second run uses that rate to
    compact about every `EVERY_S` seconds.
    """
    growth = _measure(_NoCompaction(directory / "without"), recorder, "no compaction", keys, seconds)

    class Compacting(Raftkv):
        options = ("--compact-entries", str(max(1, round(growth * EVERY_S))))

    _measure(Compacting(directory / "with"), recorder, "1 compaction/s", keys, seconds)
    _time_checkpoints(next((directory / "with").glob("*/state/gen-*")), recorder, keys)


def _time_checkpoints(state: Path, recorder: Recorder, keys: int) -> None:
    """Record the time to flush the store that a node left in `state` and to hard-link a RocksDB checkpoint of it."""
    store = RocksStore(state)
    try:
        for round_ in range(3):
            store.write({value_key(key(number)): os.urandom(100) for number in range(min(keys, UNFLUSHED_KEYS))})
            began = time.perf_counter()
            store.flush()
            store.checkpoint(PurePath(f"copy{round_}"))
            recorder.figure("flush and checkpoint", (time.perf_counter() - began) * 1000, "ms", keys, "keys")
    finally:
        store.close()


def _measure(nodes: Raftkv, recorder: Recorder, what: str, keys: int, seconds: float) -> float:
    """Record client latency, and return the log's growth in entries per second. Concurrent requests share an entry."""
    requests = [encode(b"SET", key(number), os.urandom(100)) for number in range(0, keys, max(1, keys // 10_000))]
    with nodes as servers:
        recorder.set_status(f"{what}: writing {keys:,} keys")
        servers.fill(keys)
        wait_until_idle(servers)
        leader = servers.wait_for_leader()
        taken, applied = _count_compactions(servers), servers.applied(leader)
        recorder.set_status(f"{what}: {RATE:,} requests/s")
        with concurrent_fsyncs(servers.nodes[0].directory.parent) as fsyncs:
            outcome = generate(Plan(leader.client_port, requests, 64, seconds, RATE, warm_up_s=0.0))
        taken, applied = _count_compactions(servers) - taken, servers.applied(leader) - applied
    if (taken == 0) != isinstance(nodes, _NoCompaction):
        raise BenchmarkFailed(f"expected {what}, but the nodes compacted {taken} times")
    recorder.latencies(f"SET at {RATE:,}/s, {keys:,} keys, {what}", outcome.histogram)
    p99, slowest = percentiles_ms([outcome.histogram], [99, 100])
    recorder.figure(f"{what}: total on all nodes", taken, "compactions", keys, "keys")
    recorder.figure(f"{what}: p99", p99, "ms", keys, "keys")
    recorder.figure(f"{what}: slowest", slowest, "ms", keys, "keys")
    recorder.figure(f"{what}: slowest concurrent 4 KiB fsync", max(fsyncs), "ms", keys, "keys")
    return applied / seconds


def _count_compactions(servers: Raftkv) -> int:
    """Count the compactions in the nodes' log output."""
    return sum(node.directory.with_suffix(".log").read_bytes().count(b"log_compacted") for node in servers.nodes)
