"""What encryption with the cluster secret costs, as ratios to the same cluster without a secret."""

import logging
import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.paired import interval
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import EncryptedRaftkv, Raftkv
from raftkv_bench.workloads.idle import usages
from raftkv_bench.workloads.shared_dict import per_second
from raftkv_bench.workloads.starved_node import busy_thread

TITLE: Final = "Encryption between nodes"
LARGE_BYTES: Final = 16 << 10


def measure(directory: Path, recorder: Recorder, *, seconds: float, pairs: int) -> None:
    """Measure the servers' CPU time for a request, and then the waits of an embedded member beside a busy thread."""
    with ExitStack() as stack:
        clusters = [stack.enter_context(kind(_made(directory / kind.name))) for kind in (Raftkv, EncryptedRaftkv)]

        def compare(name: str, costs: Sequence[Callable[[], float]]) -> None:
            recorder.set_status(name)
            found: tuple[list[float], list[float]] = [], []
            for pair in range(pairs):
                for side in (pair % 2, 1 - pair % 2):
                    found[side].append(costs[side]())
            if (estimate := interval(*found)) is not None:
                recorder.figure(name, estimate.ratio, "x")

        for name, load in {
            "SET, 1 client": Load("SET", 1, seconds),
            "GET, 1 client": Load("GET", 1, seconds),
            "SET, 64 clients": Load("SET", 64, seconds),
            "SET of 16 KiB, 64 clients": Load("SET", 64, seconds, value_bytes=LARGE_BYTES, keys=1_000),
        }.items():
            compare(f"CPU time: {name}", [partial(_cpu_s, cluster, load) for cluster in clusters])
        logger = logging.getLogger("raftkv")
        stack.callback(logger.setLevel, logger.level)
        logger.setLevel(logging.ERROR)  # the warnings of starvation are expected
        members = [stack.enter_context(_standby(cluster)) for cluster in clusters]
        with busy_thread():
            for size in (100, LARGE_BYTES):
                writes = [partial(_write_s, member, os.urandom(size), seconds) for member in members]
                compare(f"time beside a busy thread: a write of {size:,} bytes", writes)


def _made(directory: Path) -> Path:
    directory.mkdir()
    return directory


def _cpu_s(cluster: Raftkv, load: Load) -> float:
    before_s = sum(one.cpu_s for one in usages(cluster))
    requests = cluster.closed_loop(load).requests
    return (sum(one.cpu_s for one in usages(cluster)) - before_s) / requests


def _standby(cluster: Raftkv) -> raftkv.Node:
    join, peer = f"{HOST}:{cluster.nodes[0].peer_port}", f"{HOST}:{Ports.free(1).peer[0]}"
    secret = cluster.secret_file if isinstance(cluster, EncryptedRaftkv) else None
    return raftkv.Node(None, name="member", peer=peer, join=join, standby=True, secret_file=secret)


def _write_s(member: raftkv.Node, value: bytes, seconds: float) -> float:
    return 1 / per_second([lambda: member.client.set("written", value)], seconds)
