"""What more groups gain, and what a split costs.

All groups share this machine, so a core stands for a group's machines: its nodes and its load generator are pinned to it.
"""

import os
import statistics
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import raftkv
from raftkv.support.slots import SLOTS, slot_of
from raftkv_bench.loads.closed_loop import KEYS, VALUE_BYTES
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.groups import Groups
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST, Node

SCALING: Final = "Sharding: writes"
SPLITTING: Final = "Sharding: a split"
GAIN: Final = "two groups relative to one, with a core each"
PAUSE_RATIO: Final = "pause with many keys relative to few"
STATE_RATIO: Final = "state after the sweep relative to before"

_CLIENTS: Final = 64
_WARM_UP_S: Final = 0.5
_STAYING_AND_MOVING: Final = ("{b}count", "{a}count")


class _Part(NamedTuple):
    """One load generator, the group that it writes to, and the cores that both may use."""

    leader: Node
    nodes: Sequence[Node]
    slots: range
    cores: set[int]


def scaling(directory: Path, recorder: Recorder, *, seconds: float, rounds: int) -> None:
    """Alternate SETs between an unsharded cluster and two groups. Then measure the CPU time of four groups."""
    if sys.platform != "linux" or len(cores := sorted(os.sched_getaffinity(0))[:2]) < 2:
        raise NotMeasured("pinning groups to cores needs Linux and two cores")
    with Groups(directory / "sharded") as sharded:
        sharded.shard(sharded.nodes[0], "enable")
        _double(sharded)
        with Raftkv(directory / "plain") as plain:
            for _ in range(rounds):
                whole = _Part(plain.wait_for_leader(), plain.nodes, range(SLOTS), {cores[0]})
                one = _write(plain, [whole], seconds, recorder, "one group on one core")
                two = _write(sharded, _parts(sharded, cores), seconds, recorder, "two groups with a core each")
                _write(plain, [whole._replace(cores={*cores})] * 2, seconds, recorder, "one group on both cores")
                recorder.figure(GAIN, two / one, "times")
        _double(sharded)
        for _ in range(rounds):
            _write(sharded, _parts(sharded, cores), seconds, recorder, "four groups on two cores")


def _double(servers: Groups) -> None:
    for group in servers.wait_until_swept().groups:
        parent = servers.node(group.leader or "")
        servers.shard(parent, "split", *servers.add_standbys(parent))


def _parts(servers: Groups, cores: list[int]) -> list[_Part]:
    return [
        _Part(
            servers.node(group.leader or ""),
            [servers.node(node.name) for node in group.nodes if node.membership == "voter"],
            range(group.first, group.last + 1),
            {cores[place % len(cores)]},
        )
        for place, group in enumerate(servers.wait_until_swept().groups)
    ]


def _write(servers: Raftkv, parts: list[_Part], seconds: float, recorder: Recorder, what: str) -> float:
    """Load all `parts` at once. Record and return their combined rate."""
    recorder.set_status(what)
    pids = {servers.pid(node): part.cores for part in parts for node in part.nodes}
    for pid, cores in pids.items():
        for thread in Path("/proc", str(pid), "task").iterdir():
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cores)

    def load(part: _Part) -> float:
        os.sched_setaffinity(0, part.cores)  # of this thread, from which the generator inherits it
        keys = [name for name in map(key, range(KEYS)) if slot_of(name) in part.slots]
        requests = [encode(b"SET", name, os.urandom(VALUE_BYTES)) for name in keys]
        return generate(Plan(part.leader.client_port, requests, _CLIENTS, seconds, warm_up_s=_WARM_UP_S)).per_second

    def cpu_s() -> list[float]:
        return [usage.cpu_s for part in parts for node in part.nodes if (usage := servers.usage(node))]

    before = cpu_s()
    with ThreadPoolExecutor(len(parts)) as pool:
        rate = sum(pool.map(load, parts))
    busiest_s = max(now - then for then, now in zip(before, cpu_s(), strict=True))
    recorder.figure(f"SET, {what}", rate, "/s")
    recorder.figure(f"busiest node's CPU time per SET, {what}", busiest_s / (seconds + _WARM_UP_S) / rate * 1e6, "us")
    return rate


def splitting(directory: Path, recorder: Recorder, *, sizes: tuple[int, int], settle_s: float) -> None:
    """Split a small and a large cluster under writes. The large one's state is measured after `settle_s` of rest."""
    pauses_s = []
    for keys in sizes:
        with Groups(directory / str(keys)) as servers:
            recorder.set_status(f"loading {keys:,} keys")
            servers.fill(keys)
            leader = servers.wait_for_leader()
            servers.shard(leader, "enable")
            standbys = servers.add_standbys(leader)
            rest_s = settle_s if keys == sizes[-1] else 0
            before = _state_bytes(servers, rest_s)
            recorder.set_status("splitting")
            began = time.perf_counter()
            pauses_s.append(_pause_s(servers, leader, standbys))
            servers.wait_until_swept()
            recorder.figure("pause of writes", pauses_s[-1] * 1000, "ms", at=keys, at_unit="keys")
            recorder.figure("split and sweep", time.perf_counter() - began, "s", at=keys, at_unit="keys")
            after = _state_bytes(servers, rest_s)
    recorder.figure(PAUSE_RATIO, pauses_s[1] / pauses_s[0], "times")
    recorder.figure("state of a node before", before / 1e6, "MB")
    recorder.figure("state of a node after the sweep", after / 1e6, "MB")
    recorder.figure(STATE_RATIO, after / before, "times")


def _pause_s(servers: Groups, leader: Node, standbys: list[str]) -> float:
    """Split, and return the longest write of two clients that count: one in a key that stays, one in a key that moves."""
    done = threading.Event()

    def count(name: str) -> float:
        taken_s: list[float] = []
        with raftkv.connect(f"raftkv://{HOST}:{leader.client_port}") as client:
            while not done.wait(0.005):
                sent = time.perf_counter()
                if client.incr(name) != len(taken_s) + 1:
                    raise BenchmarkFailed("the split lost or repeated a write")
                taken_s.append(time.perf_counter() - sent)
        return max(taken_s)

    with ThreadPoolExecutor() as pool:
        longest = pool.map(count, _STAYING_AND_MOVING)
        try:
            servers.shard(leader, "split", *standbys)
        finally:
            done.set()
        return max(longest)


def _state_bytes(servers: Groups, rest_s: float) -> float:
    """Return the mean size of the nodes' state directories. Checkpoints link to the same files, which count once."""
    time.sleep(rest_s)
    sizes = []
    for node in (*servers.nodes, *servers.added):
        files = {}
        for folder, _, names in os.walk(node.directory / "state"):
            for name in names:
                with suppress(FileNotFoundError):
                    found = Path(folder, name).stat()
                    files[found.st_ino] = found.st_size
        sizes.append(sum(files.values()))
    return statistics.mean(sizes)
