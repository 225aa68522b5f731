"""Servers of one system as processes of this machine: started in a directory, signalled and ended by their own process objects.

All systems run with what makes an acknowledged write durable, and otherwise with their defaults. Where a system has several nodes, clients
ask the one that leads.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import ClassVar, NamedTuple, Self, TypeVar

from raftkv.loopback import HOST, Ports
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.loads.redis_benchmark import redis_benchmark
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed, NotMeasured, wait_for
from raftkv_bench.resp import fill

__all__ = ["HOST", "Node", "ReplicatedServers", "Servers", "Usage", "in_new_directory"]

Results = TypeVar("Results")


def in_new_directory(measure: Callable[[Path], Results]) -> Results:
    """What `measure` finds with servers in a directory that is removed after it. If it fails the program ends, and says where their logs
    are."""
    directory = Path(tempfile.mkdtemp(prefix="raftkv-bench-"))
    try:
        results = measure(directory)
    except BenchmarkFailed as error:
        sys.exit(f"{error}; the nodes' logs are in {directory}")
    except KeyboardInterrupt:
        shutil.rmtree(directory)
        raise
    shutil.rmtree(directory)
    return results


@dataclass(frozen=True)
class Node:
    """One server: its name, its ports (`third_port` is for systems that need one), its data."""

    name: str
    client_port: int
    peer_port: int
    third_port: int
    directory: Path


class Usage(NamedTuple):
    """What a process has used: seconds of processors since it started, how many of them in the kernel, and the bytes of memory that it
    holds now."""

    cpu_s: float
    kernel_s: float
    resident_bytes: int


class Servers(ABC):
    """The servers of a system; a context manager that leaves no process behind.

    Args:
        directory: theirs alone. Data and logs go there, and stay.
    """

    name: ClassVar[str]
    settings: ClassVar[str]
    """What they run with, for the report."""
    programs: ClassVar[tuple[str, ...]] = ()
    """What must be on the path."""
    packages: ClassVar[str] = ""
    """The Debian packages that have it."""
    oldest: ClassVar[tuple[int, ...]] = ()
    """The first version that understands what is asked of it here."""
    count: ClassVar[int] = 3
    filled: ClassVar[str] = "in pipelines"
    """How `fill` writes."""

    def __init__(self, directory: Path) -> None:
        ports = Ports.free(self.count)
        self.nodes = [
            Node(f"n{number}", *three, directory / f"n{number}")
            for number, three in enumerate(zip(ports.client, ports.peer, ports.admin, strict=True), 1)
        ]
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._filled: dict[int, int] = {}

    @classmethod
    def missing(cls) -> str | None:
        """What keeps this system from being measured here, and how to install it; None when nothing does."""
        absent = [program for program in cls.programs if shutil.which(program) is None]
        advice = f"on Debian: apt-get install {cls.packages}"
        if absent:
            return f"{', '.join(absent)} not found; {advice}"
        if cls.oldest and tuple(map(int, re.findall(r"\d+", found := cls.version()))) < cls.oldest:
            return f"version {found} is older than {'.'.join(map(str, cls.oldest))}; {advice}"
        return None

    @classmethod
    @abstractmethod
    def version(cls) -> str:
        """The version that is installed, as the program itself tells it."""

    @abstractmethod
    def command(self, node: Node) -> list[str]:
        """The command line that runs `node` in the foreground. What it needs on disk is written here."""

    def environment(self) -> dict[str, str]:
        """The variables that a node gets: not what this shell has set for servers of its own. And Python may keep what it has compiled, as
        it does of every package that is installed: else a node that runs from a checkout would compile all of it at each start."""
        unwanted = ("RAFTKV_", "ETCD_", "PYTHONDONTWRITEBYTECODE")
        return {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}

    @abstractmethod
    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """The node that leads, once it takes writes."""

    def wait_for(self, what: str, probe: Callable[[], Results | None]) -> Results:
        """The first answer of `probe` that is true.

        Raises:
            BenchmarkFailed: there was none in time, or a server has ended by itself.
        """

        def look() -> Results | None:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    raise BenchmarkFailed(f"{name} has ended by itself, with exit code {process.returncode}")
            return probe()

        return wait_for(what, look)

    def closed_loop(self, load: Load) -> Measured:
        """Put `load` on the node that leads, with redis-benchmark, or the system's own tool where it does not speak Redis's protocol.

        Raises:
            NotMeasured: there is no tool for this load.
        """
        if load.operation == "GET":
            self.fill(load.keys, load.value_bytes)
        return redis_benchmark(self.wait_for_leader().client_port, load)

    def fill(self, keys: int, value_bytes: int = VALUE_BYTES) -> int:
        """Have `keys` keys, at least, with such values. How many had to be written for that.

        Raises:
            NotMeasured: there is no tool for it.
        """
        there = self._filled.get(value_bytes, 0)
        if there >= keys:
            return 0
        written = self.write(range(there, keys), value_bytes)
        self._filled = {value_bytes: keys}
        return written

    def write(self, keys: range, value_bytes: int) -> int:
        """Write at least `keys`, and tell how many it were; see `fill`."""
        fill(self.wait_for_leader().client_port, keys, value_bytes)
        return len(keys)

    def __enter__(self) -> Self:
        try:
            for node in self.nodes:
                self.start(node)
            self.wait_for_leader()
        except BaseException:
            self.end()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.end()

    def end(self) -> None:
        """SIGKILL to all that run."""
        for process in self._processes.values():
            process.kill()
            process.wait()

    def start(self, node: Node) -> None:
        """Start `node`; returns at once."""
        node.directory.mkdir(parents=True, exist_ok=True)
        with node.directory.with_suffix(".log").open("ab") as output:
            self._processes[node.name] = subprocess.Popen(
                self.command(node),
                env=self.environment(),
                stdin=subprocess.PIPE,  # nobody writes to it: it ends when this process does, and a node of raftkv with it
                stdout=output,
                stderr=output,
            )

    def kill(self, node: Node) -> None:
        """SIGKILL, unless it was ended before."""
        if (process := self._processes.pop(node.name, None)) is not None:
            process.kill()
            process.wait()

    def stop(self, node: Node) -> None:
        """SIGTERM, and wait until the process is gone.

        Raises:
            BenchmarkFailed: it does not go.
        """
        self._processes[node.name].send_signal(signal.SIGTERM)
        try:
            self._processes[node.name].wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise BenchmarkFailed(f"{node.name} did not stop in {WAIT_SECONDS:g} s") from error
        del self._processes[node.name]

    def usage(self, node: Node) -> Usage | None:
        """What the process of `node` uses; None where /proc does not tell."""
        process = self._told_of(node)
        if not (process / "stat").is_file():
            return None
        fields = (process / "stat").read_text().rpartition(")")[2].split()
        own, kernel = (int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:13])
        return Usage(own + kernel, kernel, int(fields[21]) * os.sysconf("SC_PAGE_SIZE"))

    def waited_s(self, node: Node) -> float | None:
        """For how many seconds the first thread of `node` has been ready to run, and has had no processor; None where /proc does not
        tell."""
        told = self._told_of(node) / "schedstat"
        return int(told.read_text().split()[1]) / 1e9 if told.is_file() else None

    def peak_bytes(self, node: Node) -> int:
        """The most memory that the process of `node` has held since this was asked last.

        Raises:
            NotMeasured: the system does not tell.
        """
        peak = self._memory_bytes(node, "VmHWM")
        (self._told_of(node) / "clear_refs").write_text("5")  # begin again, see proc(5)
        return peak

    def anonymous_bytes(self, node: Node) -> int:
        """What the process of `node` holds now that the system cannot take back, as it can the pages of a file.

        Raises:
            NotMeasured: the system does not tell.
        """
        return self._memory_bytes(node, "RssAnon")

    def _memory_bytes(self, node: Node, field: str) -> int:
        try:
            line = next(
                line
                for line in (self._told_of(node) / "status").read_text().splitlines()
                if line.startswith(f"{field}:")
            )
        except (OSError, StopIteration) as error:
            raise NotMeasured(f"this system has no /proc that tells the {field} of a process") from error
        return int(line.split()[1]) * 1024

    def _told_of(self, node: Node) -> Path:
        """Where Linux tells of the process of `node`."""
        return Path("/proc", str(self._processes[node.name].pid))

    def signal(self, node: Node, number: signal.Signals) -> None:
        """Send a signal to the process of `node`."""
        self._processes[node.name].send_signal(number)

    def node(self, name: str) -> Node:
        """The node called `name`."""
        return next(node for node in self.nodes if node.name == name)


class ReplicatedServers(Servers):
    """Servers that go on without their leader."""

    @abstractmethod
    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` has everything that the others have committed."""

    @abstractmethod
    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """A client of `node` that makes one write with each call, and returns when that is acknowledged.

        Raises:
            OSError: (the client) it was not, within `timeout_s`. The next call tries again, on a new connection.
        """


def first_line(*command: str) -> str:
    """What a program prints first.

    Raises:
        BenchmarkFailed: it prints nothing.
    """
    done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
    if not done.stdout.strip():
        raise BenchmarkFailed(f"{' '.join(command)} printed nothing: {done.stderr.strip()}")
    return done.stdout.strip().splitlines()[0]
