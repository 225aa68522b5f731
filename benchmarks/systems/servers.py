"""Base classes that run a system's servers as local child processes.

Every system runs with its defaults, except for the settings needed to make acknowledged writes durable. In a replicated
system, clients connect to the leader. Signals are sent only through the `Popen` objects held here.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import ClassVar, NamedTuple, Self, TypeVar

from raftkv.net.loopback import HOST, Ports
from raftkv_bench import disk_space
from raftkv_bench.loads.builtin import resp_load
from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load, Measured
from raftkv_bench.loads.redis_benchmark import redis_benchmark
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed, NotMeasured, wait_for
from raftkv_bench.resp import fill

__all__ = ["HOST", "Node", "ReplicatedServers", "Servers", "Usage", "in_new_directory", "process_usage"]

Results = TypeVar("Results")


def in_new_directory[Results](measure: Callable[[Path], Results]) -> Results:
    """Call `measure` with a temporary directory, remove the directory, and return the result.

    On `BenchmarkFailed`, keep the directory and exit with a message that points to the server logs.
    """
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
    """One server's name, ports and data directory. Only some systems use `third_port`."""

    name: str
    client_port: int
    peer_port: int
    third_port: int
    directory: Path


class Usage(NamedTuple):
    """A process's total and kernel CPU time since it started, and its current resident memory."""

    cpu_s: float
    kernel_s: float
    resident_bytes: int


def process_usage(pid: int) -> Usage | None:
    """Return the resource usage of a process, or None without /proc."""
    stat = Path("/proc", str(pid), "stat")
    if not stat.is_file():
        return None
    fields = stat.read_text().rpartition(")")[2].split()
    own, kernel = (int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:13])
    return Usage(own + kernel, kernel, int(fields[21]) * os.sysconf("SC_PAGE_SIZE"))


def _cpu_s(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)  # clock_getcpuclockid(3), which Python lacks


class Servers(ABC):
    """The servers of one system. Entering the context starts them, and leaving it kills them.

    Args:
        directory: Directory for these servers only. Their data and logs are left there.
    """

    name: ClassVar[str]
    settings: ClassVar[str]
    """Description of the configuration, for the report."""
    programs: ClassVar[tuple[str, ...]] = ()
    """Executables that must be on the path."""
    packages: ClassVar[str] = ""
    """The Debian packages that provide `programs`."""
    oldest: ClassVar[tuple[int, ...]] = ()
    """The oldest supported version."""
    count: ClassVar[int] = 3
    filled: ClassVar[str] = "in pipelines"
    """How `fill` writes keys, for the figure's label."""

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
        """Return why this system cannot be measured here and how to install it, or None if it can."""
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
        """Return the installed version, as reported by the program."""

    @abstractmethod
    def command(self, node: Node) -> list[str]:
        """Return the command that runs `node` in the foreground, and write any files that it needs."""

    def environment(self) -> dict[str, str]:
        """Return the environment variables for a server.

        The user's own server settings are removed. So is PYTHONDONTWRITEBYTECODE: a node run from a checkout would
        otherwise recompile at every start, which an installed package never does.
        """
        unwanted = ("RAFTKV_", "ETCD_", "PYTHONDONTWRITEBYTECODE")
        return {name: value for name, value in os.environ.items() if not name.startswith(unwanted)}

    @abstractmethod
    def wait_for_leader(self, but_not: Node | None = None) -> Node:
        """Return the leader once it accepts writes."""

    def wait_for(self, what: str, probe: Callable[[], Results | None]) -> Results:
        """Call `probe` until it returns a true value, and return that value.

        Raises:
            BenchmarkFailed: The wait timed out, a server exited unexpectedly, or the disk is full.
        """
        began = time.monotonic()

        def checked_probe() -> Results | None:
            for name, process in self._processes.items():
                if process.poll() is not None:
                    raise BenchmarkFailed(f"{name} exited unexpectedly with code {process.returncode}")
            found = probe()
            if not found and time.monotonic() - began > disk_space.PATIENCE_S and self.is_out_of_space():
                raise BenchmarkFailed(f"gave up waiting for {what}")
            return found

        return wait_for(what, checked_probe)

    def is_out_of_space(self) -> bool:
        """Return whether the servers' disk is too full for them to work."""
        return disk_space.free_bytes(self.nodes[0].directory.parent) < disk_space.FULL_BYTES

    def closed_loop(self, load: Load) -> Measured:
        """Run `load` against the leader with redis-benchmark, or else the built-in generator. This needs RESP.

        Raises:
            NotMeasured: No tool supports this load.
        """
        if load.operation == "GET":
            self.fill(load.keys, load.value_bytes)
        if shutil.which("redis-benchmark") is None and not load.prefix_bytes:
            return resp_load(self.wait_for_leader().client_port, load)
        return redis_benchmark(self.wait_for_leader().client_port, load)

    def fill(self, keys: int, value_bytes: int = VALUE_BYTES) -> int:
        """Ensure that at least `keys` keys with values of `value_bytes` exist, and return how many were written.

        Raises:
            NotMeasured: No tool can fill this system.
        """
        existing = self._filled.get(value_bytes, 0)
        if existing >= keys:
            return 0
        written = self.write(range(existing, keys), value_bytes)
        self._filled = {value_bytes: keys}
        return written

    def write(self, keys: range, value_bytes: int) -> int:
        """Write at least `keys` and return the number written. Called by `fill`."""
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
        """Kill all running servers with SIGKILL."""
        for process in self._processes.values():
            process.kill()
            process.wait()

    def start(self, node: Node) -> None:
        """Start `node` without waiting for it to be ready."""
        node.directory.mkdir(parents=True, exist_ok=True)
        with node.directory.with_suffix(".log").open("ab") as output:
            self._processes[node.name] = subprocess.Popen(
                self.command(node),
                env=self.environment(),
                # Never written to. The pipe closes when this process exits, which stops a raftkv node.
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
            )

    def kill(self, node: Node) -> None:
        """Kill `node` with SIGKILL if it is running."""
        if (process := self._processes.pop(node.name, None)) is not None:
            process.kill()
            process.wait()

    def stop(self, node: Node) -> None:
        """Send SIGTERM to `node` and wait for it to exit.

        Raises:
            BenchmarkFailed: The process did not exit in time.
        """
        self._processes[node.name].send_signal(signal.SIGTERM)
        try:
            self._processes[node.name].wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise BenchmarkFailed(f"{node.name} did not stop in {WAIT_SECONDS:g} s") from error
        del self._processes[node.name]

    def usage(self, node: Node) -> Usage | None:
        """Return the resource usage of `node`, or None without /proc."""
        return process_usage(self.pid(node))

    def cpu_s(self) -> float | None:
        """Return the CPU time of all servers, or None except on Linux. Unlike `usage`, it is not rounded to 10 ms."""
        if sys.platform != "linux":
            return None
        return sum(_cpu_s(self.pid(node)) for node in self.nodes)

    def cpu_with_children_s(self) -> dict[str, float]:
        """Return each server's CPU time with that of its live children, such as a Lua process. Empty except on Linux."""
        if sys.platform != "linux":
            return {}
        used = {node.name: _cpu_s(self.pid(node)) for node in self.nodes}
        for node in self.nodes:
            for thread in (self._proc_directory(node) / "task").iterdir():
                with suppress(OSError):  # the thread or its child has just ended
                    used[node.name] += sum(_cpu_s(int(pid)) for pid in (thread / "children").read_text().split())
        return used

    def cpu_with_all_children_s(self) -> float:
        """Return the CPU time of all servers and their children, including those that have ended.

        Raises:
            NotMeasured: The operating system does not report it.
        """
        if not (live := self.cpu_with_children_s()):
            raise NotMeasured("only Linux reports the CPU time of a server's children")
        ticks = 0
        for node in self.nodes:
            fields = (self._proc_directory(node) / "stat").read_text().rpartition(")")[2].split()
            ticks += int(fields[13]) + int(fields[14])
        return sum(live.values()) + ticks / os.sysconf("SC_CLK_TCK")

    def pid(self, node: Node) -> int:
        """Return the process id of `node`."""
        return self._processes[node.name].pid

    def waited_s(self, node: Node) -> float | None:
        """Return how long the main thread of `node` has been runnable but waiting for a CPU, or None without /proc."""
        schedstat = self._proc_directory(node) / "schedstat"
        return int(schedstat.read_text().split()[1]) / 1e9 if schedstat.is_file() else None

    def peak_bytes(self, node: Node) -> int:
        """Return the peak resident memory of `node` since the previous call.

        Raises:
            NotMeasured: The operating system does not report it.
        """
        peak = self._memory_bytes(node, "VmHWM")
        (self._proc_directory(node) / "clear_refs").write_text("5")  # resets the peak; see proc(5)
        return peak

    def anonymous_bytes(self, node: Node) -> int:
        """Return the anonymous memory of `node`, which excludes file pages that the kernel can reclaim.

        Raises:
            NotMeasured: The operating system does not report it.
        """
        return self._memory_bytes(node, "RssAnon")

    def _memory_bytes(self, node: Node, field: str) -> int:
        try:
            line = next(
                line
                for line in (self._proc_directory(node) / "status").read_text().splitlines()
                if line.startswith(f"{field}:")
            )
        except (OSError, StopIteration) as error:
            raise NotMeasured(f"/proc does not report {field} on this system") from error
        return int(line.split()[1]) * 1024

    def _proc_directory(self, node: Node) -> Path:
        """Return the /proc directory of `node`."""
        return Path("/proc", str(self.pid(node)))

    def signal(self, node: Node, number: signal.Signals) -> None:
        """Send a signal to the process of `node`."""
        self._processes[node.name].send_signal(number)

    def node(self, name: str) -> Node:
        """Return the node called `name`."""
        return next(node for node in self.nodes if node.name == name)


class ReplicatedServers(Servers):
    """Servers that survive the loss of their leader."""

    @abstractmethod
    def wait_until_caught_up(self, node: Node) -> None:
        """Wait until `node` has everything that the others have committed."""

    @abstractmethod
    def writer(self, node: Node, timeout_s: float) -> Callable[[], None]:
        """Return a function that sends one write to `node` and waits for the acknowledgement.

        The function raises OSError if the write is not acknowledged within `timeout_s`. The next call then uses a new
        connection.
        """


def first_line(*command: str) -> str:
    """Run a program and return the first line of its output.

    Raises:
        BenchmarkFailed: The program cannot be run, or printed nothing. The message has one line.
    """
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, errors="replace", timeout=WAIT_SECONDS, check=False
        )
    except OSError as error:
        raise BenchmarkFailed(f"cannot run {command[0]}: {error.strerror}") from error
    if not done.stdout.strip():
        lines = done.stderr.strip().splitlines() or [f"exit code {done.returncode}"]
        raise BenchmarkFailed(f"{command[0]} printed nothing: {lines[-1 if 'Traceback' in done.stderr else 0]}")
    return done.stdout.strip().splitlines()[0]
