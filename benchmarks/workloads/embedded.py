"""A replicated dict in the process of a program, beside PySyncObj's.

Three processes on this machine have a node each; the one that leads measures. raftkv has every write on the disks of a majority before it
is acknowledged; PySyncObj keeps everything in memory, and is measured in each of its `MODES`.
"""

from __future__ import annotations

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
from typing import Any, Final, Protocol

from raftkv.loopback import HOST, Ports
from raftkv_bench.loads.closed_loop import TOOL_SECONDS
from raftkv_bench.polling import BenchmarkFailed, wait_for
from raftkv_bench.results import Notebook
from raftkv_bench.scenarios import Measure

SECONDS: Final = 2.0
OUTSTANDING: Final = 1_000
LOADED: Final = 100_000
VALUE: Final = "x" * 100
KEYS: Final = [f"key:{number}" for number in range(10)]
MANY_KEYS: Final = [f"key:{number}" for number in range(OUTSTANDING)]
"""One for each write that is outstanding: where two store under the same key, only the last needs to be applied."""

MODES: Final[Mapping[str, Mapping[str, object]]] = {
    "PySyncObj": {},
    "PySyncObj, batches every 5 ms": {"appendEntriesPeriod": 0.005, "autoTickPeriod": 0.005},
    "PySyncObj without batches": {"appendEntriesUseBatch": False},
}
"""Of its own engine. By default it sends a batch every 100 ms."""

FIGURES: Final = {
    "write_ms": ("one write after the other, p50", "ms"),
    "writes_per_second": (f"writes, {OUTSTANDING:,} outstanding", "/s"),
    "reads_per_second": ("reads in one thread", "/s"),
    "load_s": (f"`load` of {LOADED:,} items", "s"),
}
"""What each figure is called, and its unit."""


class PySyncObjFacts:
    """PySyncObj as one of the systems. raftkv needs it, so it is always installed."""

    name = "PySyncObj"
    settings = "3 processes, in memory: nothing is fsynced"

    @classmethod
    def missing(cls) -> str | None:
        """Nothing."""
        return None

    @classmethod
    def version(cls) -> str:
        """The version of the package."""
        return version("pysyncobj")


class Engine(Protocol):
    """A dict in this process, and what a program does with it."""

    def leads(self) -> bool:
        """Whether this process leads."""

    def write(self, key: str, value: str) -> None:
        """Store, and wait until that is acknowledged."""

    def write_later(self, key: str, value: str, done: Callable[[], None]) -> None:
        """Store; `done` is called when that is acknowledged."""

    def read(self, key: str) -> object:
        """Read."""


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
        self.of_tasks: Any = raftkv.aio.ReplicatedDict(self._node, "bench", str)
        self.write, self.read = self.dict.__setitem__, self.dict.__getitem__

    def leads(self) -> bool:
        """Whether this process leads."""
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
        # Who does not hear the leader deposes it, and the write that is under way fails.
        wait_for("both others", lambda: all(map(self._object.isNodeConnected, self._object.otherNodes)))
        self.failure = 0
        self.read = self._dict.get

    def leads(self) -> bool:
        """Whether this process leads."""
        return bool(self._object.getStatus()["leader"] == self._object.getStatus()["self"])

    def write(self, key: str, value: str) -> None:
        """Store, and wait until that is acknowledged."""
        self._dict.set(key, value, sync=True)

    def write_later(self, key: str, value: str, done: Callable[[], None]) -> None:
        """Store; `done` is called when that is acknowledged."""

        def told(result: object, reason: int) -> None:
            self.failure = self.failure or reason  # an error here would be swallowed
            done()

        self._dict.set(key, value, callback=told)


class Sketch:
    """`loads.sketch` in this process: the least that a write takes in Python which is on two disks when it returns."""

    def __init__(self, number: int, ports: list[int], directory: Path) -> None:
        import uvloop  # Windows has none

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
        """Whether this process leads."""
        return self._leads

    def write(self, key: str, value: str) -> None:
        """Store, and wait until that is acknowledged."""
        acknowledged = threading.Lock()
        acknowledged.acquire()
        self.write_later(key, value, acknowledged.release)
        acknowledged.acquire()

    def write_later(self, key: str, value: str, done: Callable[[], None]) -> None:
        """Store; `done` is called when that is acknowledged."""
        request = [b"SET", key.encode(), value.encode()]
        self._loop.call_soon_threadsafe(self._leader.take, lambda reply: done(), [request])


ENGINES: Final[Mapping[str, Callable[[int, list[int], Path], Any]]] = {
    "raftkv": Native,
    "raftkv.objects.syncobj": lambda number, ports, directory: PySyncObj(number, ports, directory, "raftkv"),
    **{mode: partial(PySyncObj, engine=mode) for mode in MODES},
    "sketch": Sketch,
}


# What is measured, in the process that leads.


def measure(engine: Any) -> dict[str, float]:
    """All that the engine can do of `FIGURES`."""
    figures = {"write_ms": write_ms(engine)}
    of_tasks = isinstance(engine, Native)
    figures["writes_per_second"] = (
        asyncio.run(task_writes_per_second(engine.of_tasks)) if of_tasks else writes_per_second(engine)
    )
    if isinstance(engine, PySyncObj) and engine.failure:
        raise BenchmarkFailed(f"a write failed for the reason {engine.failure}")
    if isinstance(engine, Sketch):
        return figures  # it has no other way to read
    figures["reads_per_second"] = reads_per_second(engine)
    if isinstance(engine, Native):
        began = time.perf_counter()
        engine.dict.load((f"loaded:{number}", VALUE) for number in range(LOADED))
        figures["load_s"] = time.perf_counter() - began
    return figures


def write_ms(engine: Any) -> float:
    """The median of writes, one after the other."""
    took: list[float] = []
    end = time.perf_counter() + SECONDS
    while (began := time.perf_counter()) < end:
        engine.write(KEYS[len(took) % len(KEYS)], VALUE)
        took.append(time.perf_counter() - began)
    return statistics.median(took) * 1000


def writes_per_second(engine: Any) -> float:
    """How many are acknowledged when so many are always on their way."""
    room = threading.Semaphore(OUTSTANDING)
    count = 0
    began = time.perf_counter()
    while time.perf_counter() < began + SECONDS:
        room.acquire()
        engine.write_later(MANY_KEYS[count % OUTSTANDING], VALUE, room.release)
        count += 1
    for _ in range(OUTSTANDING):
        room.acquire()
    return count / (time.perf_counter() - began)


async def task_writes_per_second(written: Any) -> float:
    """The same where each is awaited by a task of its own, which then makes the next."""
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
    """Of keys that are there."""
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
    """Have a node in this process, and do what each line of the input says."""
    engine = ENGINES[name](number, ports, directory)
    print(json.dumps("ready"), flush=True)
    for line in sys.stdin:
        print(json.dumps(engine.leads() if line == "leads\n" else measure(engine)), flush=True)
    os._exit(0)  # PySyncObj's threads would go on


def turns() -> dict[str, Measure]:
    """One for each engine."""

    def turn(name: str) -> Measure:
        def measured(directory: Path, notebook: Notebook) -> None:
            for figure, value in in_processes(name, directory).items():
                notebook.figure(FIGURES[figure][0], value, FIGURES[figure][1])

        return measured

    return {name: turn(name) for name in ENGINES}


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
            raise BenchmarkFailed(f"a process of {name} has ended")
        return json.loads(answer)

    def give_up() -> None:
        for process in processes:
            process.kill()

    late = threading.Timer(TOOL_SECONDS, give_up)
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
