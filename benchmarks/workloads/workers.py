"""Runs the producer and the worker processes of a task queue, and follows their progress."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from raftkv_bench.loads.task_apps.producer import PORT_VARIABLE, WORKER_VARIABLE
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.systems.servers import Servers

POLL_S = 0.05
_PRODUCER_S = 600.0
"""A producer may wait for thousands of fsyncs, one after another."""


class Workers:
    """Clients of `port`. Each worker leads a process group, so that it can be killed with its children."""

    def __init__(self, servers: Servers, port: int) -> None:
        if sys.platform == "win32":
            raise NotMeasured("workers are killed by process group, which Windows lacks")
        self._servers = servers
        self.port = port
        self.environment = servers.environment() | {PORT_VARIABLE: str(self.port)}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @contextmanager
    def running(self, commands: Sequence[Sequence[str]]) -> Iterator[None]:
        """Run one worker per command, numbered from 0."""
        with ExitStack() as stack:
            for number, command in enumerate(commands):
                with (self._servers.nodes[0].directory.parent / f"worker{number}.log").open("ab") as log:
                    self._processes[number] = subprocess.Popen(
                        command,
                        env=self.environment | {WORKER_VARIABLE: str(number)},
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )
                stack.callback(self.kill, number)
            yield

    def kill(self, number: int) -> None:
        """Kill a worker with SIGKILL, unless that was done before."""
        if (process := self._processes.pop(number, None)) is not None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def wait_for[Found](self, what: str, probe: Callable[[], Found | None]) -> Found:
        """As `Servers.wait_for`, but poll rarely enough not to slow the servers, and fail if a worker exits."""

        def checked_probe() -> Found | None:
            for number, process in self._processes.items():
                if process.poll() is not None:
                    raise BenchmarkFailed(f"worker {number} exited unexpectedly with code {process.returncode}")
            time.sleep(POLL_S)
            return probe()

        return self._servers.wait_for(what, checked_probe)

    def progress(self, count: Callable[[], int], goal: float, limit_s: float) -> int:
        """Wait until `count()` reaches `goal`, but at most `limit_s`. Return its last value."""
        end = time.perf_counter() + limit_s

        def probe() -> list[int]:
            done = count()
            return [done] if done >= goal or time.perf_counter() >= end else []

        return self.wait_for("the workers", probe)[0]

    def produce(self, command: Sequence[str]) -> float:
        """Run a producer, and return the rate that it prints."""
        producer = subprocess.run(
            command, env=self.environment, capture_output=True, text=True, timeout=_PRODUCER_S, check=False
        )
        if producer.returncode:
            raise BenchmarkFailed(f"the producer exited with code {producer.returncode}: {producer.stderr[-500:]}")
        return float(producer.stdout)
