"""An embedded replicated dict, compared with PySyncObj's.

Three local processes each run one node, and the leader's process takes the measurements. raftkv fsyncs every write on a
majority before acknowledging it. PySyncObj keeps everything in memory and is measured in each of its `MODES`.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any, Final

from raftkv.net.loopback import HOST, Ports
from raftkv_bench.loads.closed_loop import TOOL_SECONDS
from raftkv_bench.polling import BenchmarkFailed, wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.scenarios import Measure

SECONDS: Final = 2.0
OUTSTANDING: Final = 1_000
LOADED: Final = 100_000
VALUE: Final = "x" * 100
KEYS: Final = [f"key:{number}" for number in range(10)]
MANY_KEYS: Final = [f"key:{number}" for number in range(OUTSTANDING)]
"""One key per outstanding write. Writes to the same key could be coalesced, which would inflate the rate."""

MODES: Final[Mapping[str, Mapping[str, object]]] = {
    "PySyncObj": {},
    "PySyncObj, batches every 5 ms": {"appendEntriesPeriod": 0.005, "autoTickPeriod": 0.005},
    "PySyncObj without batches": {"appendEntriesUseBatch": False},
}
"""Configurations of PySyncObj's own engine. By default it sends a batch every 100 ms."""

FIGURES: Final = {
    "write_ms": ("sequential writes, p50", "ms"),
    "writes_per_second": (f"writes, {OUTSTANDING:,} outstanding", "/s"),
    "reads_per_second": ("reads in one thread", "/s"),
    "load_s": (f"`load` of {LOADED:,} items", "s"),
}
"""The label and unit of each figure."""


class PySyncObjFacts:
    """Describes PySyncObj as a measured system. raftkv depends on it, so it is always installed."""

    name = "PySyncObj"
    settings = "one process per node, in memory: nothing is fsynced"

    @classmethod
    def missing(cls) -> str | None:
        """Return None: nothing can be missing."""
        return None

    @classmethod
    def version(cls) -> str:
        """Return the package version."""
        return version("pysyncobj")


class Native:
    """`raftkv.ReplicatedDict` on a `raftkv.Node`."""

    def __init__(self, number: int, ports: list[int], directory: Path) -> None:
        import raftkv

        members = {f"n{each + 1}": f"{HOST}:{port}" for each, port in enumerate(ports[:3])}
        self._node = raftkv.Node(
            directory,
            name=f"n{number + 1}",
            cluster=members,
            peer=f"{HOST}:{ports[number]}",
            client=f"{HOST}:{ports[3 + number]}",
        ).start()
        self.dict: Any = raftkv.ReplicatedDict(self._node, "bench", str)
        self.async_dict: Any = raftkv.aio.ReplicatedDict(self._node, "bench", str)
        self.write, self.read = self.dict.__setitem__, self.dict.__getitem__

    def leads(self) -> bool:
        """Return whether this process is the leader."""
        return bool(self._node.client.execute("ROLE")[0] == b"master")


class PySyncObj:
    """PySyncObj's `ReplDict`, on its own engine or on raftkv's."""

    def __init__(self, number: int, ports: list[int], directory: Path, engine: str) -> None:
        package: Any = __import__("raftkv.objects.syncobj" if engine == "raftkv" else "pysyncobj", fromlist=["SyncObj"])
        batteries: Any = package if engine == "raftkv" else __import__("pysyncobj.batteries", fromlist=["ReplDict"])
        options = (
            {"journalFile": str(directory / "journal")}
            if engine == "raftkv"
            else {"connectionRetryTime": 0.1, **MODES[engine]}
        )
        addresses = [f"{HOST}:{port}" for port in ports[:3]]
        own = addresses.pop(number)
        self._dict = batteries.ReplDict()
        self._object = package.SyncObj(own, addresses, package.SyncObjConf(**options), consumers=[self._dict])
        self._object.waitReady()
        # A node that cannot hear the leader would depose it and fail the write in flight.
        wait_for("connections to both peers", lambda: all(map(self._object.isNodeConnected, self._object.otherNodes)))
        self.failure = 0
        self.read = self._dict.get

    def leads(self) -> bool:
        """Return whether this process is the leader."""
        return bool(self._object.getStatus()["leader"] == self._object.getStatus()["self"])

    def write(self, key: str, value: str) -> None:
        """Write a value and wait for the acknowledgement."""
        self._dict.set(key, value, sync=True)

    def write_later(self, key: str, value: str, done: Callable[[], None]) -> None:
        """Start a write, and call `done` when it is acknowledged."""

        def callback(result: object, reason: int) -> None:
            self.failure = self.failure or reason  # an exception raised here would be swallowed
            done()

        self._dict.set(key, value, callback=callback)


class Baseline:
    """`loads.baseline_server` embedded in this process: the minimum cost in Python of a write to two disks."""

    def __init__(self, number: int, ports: list[int], directory: Path) -> None:
        import uvloop  # not available on Windows

        from raftkv_bench.loads.baseline_server import Disk, follow, lead

        self._leads = number == 0
        self._loop = uvloop.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        disk = Disk(directory)
        if self._leads:
            self._leader = asyncio.run_coroutine_threadsafe(lead(disk, ports[1:3]), self._loop).result()
        else:
            asyncio.run_coroutine_threadsafe(follow(disk, ports[number]), self._loop).result()

    def leads(self) -> bool:
        """Return whether this process is the leader."""
        return self._leads

    def write(self, key: str, value: str) -> None:
        """Write a value and wait for the acknowledgement."""
        acknowledged = threading.Lock()
        acknowledged.acquire()
        self.write_later(key, value, acknowledged.release)
        acknowledged.acquire()

    def write_later(self, key: str, value: str, done: Callable[[], None]) -> None:
        """Start a write, and call `done` when it is acknowledged."""
        request = [b"SET", key.encode(), value.encode()]
        self._loop.call_soon_threadsafe(self._leader.take, lambda reply: done(), [request])


ENGINES: Final[Mapping[str, Callable[[int, list[int], Path], Any]]] = {
    "raftkv": Native,
    "raftkv.objects.syncobj": lambda number, ports, directory: PySyncObj(number, ports, directory, "raftkv"),
    **{mode: partial(PySyncObj, engine=mode) for mode in MODES},
    "baseline": Baseline,
}


# Measurements, taken in the leader's process.


def measure(engine: Any) -> dict[str, float]:
    """Measure those `FIGURES` that the engine supports."""
    figures = {"write_ms": write_ms(engine)}
    async_dict = isinstance(engine, Native)
    figures["writes_per_second"] = (
        asyncio.run(task_writes_per_second(engine.async_dict)) if async_dict else writes_per_second(engine)
    )
    if isinstance(engine, PySyncObj) and engine.failure:
        raise BenchmarkFailed(f"a write failed with reason code {engine.failure}")
    if isinstance(engine, Baseline):
        return figures  # the baseline has no local reads
    figures["reads_per_second"] = reads_per_second(engine)
    if isinstance(engine, Native):
        began = time.perf_counter()
        engine.dict.load((f"loaded:{number}", VALUE) for number in range(LOADED))
        figures["load_s"] = time.perf_counter() - began
    return figures


def write_ms(engine: Any) -> float:
    """Return the median latency of sequential writes."""
    took: list[float] = []
    end = time.perf_counter() + SECONDS
    while (began := time.perf_counter()) < end:
        engine.write(KEYS[len(took) % len(KEYS)], VALUE)
        took.append(time.perf_counter() - began)
    return statistics.median(took) * 1000


def writes_per_second(engine: Any) -> float:
    """Return the write throughput with `OUTSTANDING` writes in flight."""
    slots = threading.Semaphore(OUTSTANDING)
    count = 0
    began = time.perf_counter()
    while time.perf_counter() < began + SECONDS:
        slots.acquire()
        engine.write_later(MANY_KEYS[count % OUTSTANDING], VALUE, slots.release)
        count += 1
    for _ in range(OUTSTANDING):
        slots.acquire()
    return count / (time.perf_counter() - began)


async def task_writes_per_second(written: Any) -> float:
    """Return the write throughput of `OUTSTANDING` asyncio tasks that each write sequentially."""
    began = time.perf_counter()

    async def write(key: str) -> int:
        count = 0
        while time.perf_counter() < began + SECONDS:
            await written.set(key, VALUE)
            count += 1
        return count

    counts = await asyncio.gather(*map(write, MANY_KEYS))
    return sum(counts) / (time.perf_counter() - began)


def reads_per_second(engine: Any) -> float:
    """Return the throughput of reads of existing keys."""
    count = 0
    began = time.perf_counter()
    while (took := time.perf_counter() - began) < SECONDS / 2:
        for _ in range(100):
            for key in KEYS:
                engine.read(key)
        count += 100 * len(KEYS)
    return count / took


# Processes.


def serve(name: str, number: int, ports: list[int], directory: Path) -> None:
    """Run a node in this process, and execute one command per line of standard input."""
    engine = ENGINES[name](number, ports, directory)
    print(json.dumps("ready"), flush=True)
    for line in sys.stdin:
        print(json.dumps(engine.leads() if line == "leads\n" else measure(engine)), flush=True)
    os._exit(0)  # PySyncObj's threads would keep the process alive


def trials() -> dict[str, Measure]:
    """Return one trial per engine."""

    def trial(name: str) -> Measure:
        def measured(directory: Path, recorder: Recorder) -> None:
            for figure, value in in_processes(name, directory).items():
                recorder.figure(FIGURES[figure][0], value, FIGURES[figure][1])

        return measured

    return {name: trial(name) for name in ENGINES}


def in_processes(name: str, directory: Path) -> dict[str, float]:
    """Measure the engine `name` in three new processes."""
    free = Ports.free(3)
    ports = ",".join(map(str, (*free.peer, *free.client)))
    processes = []
    for number in range(3):
        (directory / str(number)).mkdir()
        command = [
            sys.executable,
            "-m",
            "raftkv_bench.workloads.embedded",
            name,
            str(number),
            ports,
            str(directory / str(number)),
        ]
        with (directory / f"{number}.log").open("wb") as output:
            processes.append(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=output, text=True)
            )

    def ask(process: subprocess.Popen[str], question: str = "") -> Any:
        if process.stdin is None or process.stdout is None:
            raise BenchmarkFailed("a process has no pipes")
        if question:
            process.stdin.write(question + "\n")
            process.stdin.flush()
        answer = process.stdout.readline()
        if not answer:
            raise BenchmarkFailed(f"a {name} process exited unexpectedly")
        return json.loads(answer)

    def kill_all() -> None:
        for process in processes:
            process.kill()

    late = threading.Timer(TOOL_SECONDS, kill_all)
    late.start()
    try:
        for process in processes:
            ask(process)
        leader = wait_for("a leader", lambda: next((process for process in processes if ask(process, "leads")), None))
        figures: dict[str, float] = ask(leader, "measure")
    finally:
        late.cancel()
        for process in processes:
            process.kill()
            process.wait()
    return figures


if __name__ == "__main__":
    serve(sys.argv[1], int(sys.argv[2]), [int(port) for port in sys.argv[3].split(",")], Path(sys.argv[4]))
