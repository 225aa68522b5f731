"""Noisy neighbours: clients that overuse a server while other clients are measured.

Each connection sends a pipeline and repeats it once all replies have arrived, or continuously if it reads no replies.
Errors are counted but are not fatal, since some of these clients are meant to be rejected. A disconnected client
reconnects.

`python -m raftkv_bench.loads.noisy_neighbour` reads a `Neighbour`, runs until standard input closes, and prints a
`NeighbourResult`.
"""

import selectors
import socket
import statistics
import subprocess
import sys
import time
from array import array
from collections import defaultdict
from types import TracebackType
from typing import Self

import hiredis
import msgspec
from msgspec import Struct

from raftkv.net.loopback import HOST
from raftkv.server.runtime.rlimit import raise_limit
from raftkv_bench.connection import Connection
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed

RECEIVE_BYTES = 1 << 18
NO_ERROR = ""


class Neighbour(Struct, frozen=True):
    """A noisy load.

    Attributes:
        pipeline: Encoded requests that each connection sends at once.
        replies: Number of replies to one pipeline.
        reads: Whether the clients read their replies.
    """

    port: int
    pipeline: bytes
    replies: int
    connections: int
    reads: bool = True


class NeighbourResult(Struct, frozen=True):
    """The replies that a neighbour received.

    Attributes:
        replies: Replies per second, by error code. Successful replies are under `NO_ERROR`.
        lost: Number of connections that the server closed.
        median_ms: Median time from the start of a pipeline to a reply, by error code.
    """

    replies: dict[str, float]
    lost: int
    median_ms: dict[str, float]


class NeighbourProcess:
    """Runs a neighbour in a child process, which is killed when the context exits."""

    def __init__(self, plan: Neighbour) -> None:
        self._plan = msgspec.json.encode(plan) + b"\n"

    def __enter__(self) -> Self:
        command = [sys.executable, "-m", "raftkv_bench.loads.noisy_neighbour"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        if self._process.stdin is not None:  # always true; narrows the type for mypy
            self._process.stdin.write(self._plan)
            self._process.stdin.flush()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()
        self._process.communicate()

    def end(self) -> NeighbourResult:
        """Stop the neighbour and return its result.

        Raises:
            BenchmarkFailed: The process exited with an error.
        """
        output, errors = self._process.communicate(timeout=WAIT_SECONDS)
        if self._process.returncode:
            raise BenchmarkFailed(
                f"the neighbour exited with code {self._process.returncode}: {errors.decode()[-500:]}"
            )
        return msgspec.json.decode(output, type=NeighbourResult)


class _Connection(Connection):
    """One client connection."""

    def __init__(self, plan: Neighbour) -> None:
        super().__init__(socket.create_connection((HOST, plan.port), timeout=WAIT_SECONDS), RECEIVE_BYTES)
        self.socket.setblocking(False)
        self._plan = plan
        self._begin()

    def _begin(self) -> None:
        self._unsent = memoryview(self._plan.pipeline)
        self._missing = self._plan.replies
        self._began = time.perf_counter()

    @property
    def wanted(self) -> int:
        """The selector events that this connection waits for."""
        return (selectors.EVENT_READ if self._plan.reads else 0) | (selectors.EVENT_WRITE if self._unsent else 0)

    def send(self) -> None:
        """Send as much as the socket accepts. All connections share the pipeline's bytes, which may be many."""
        self._unsent = self._unsent[self.socket.send(self._unsent) :]
        if not (self._unsent or self._plan.reads):
            self._begin()

    def receive(self, waited: defaultdict[str, array[float]]) -> None:
        """Record each reply's latency in seconds by error code, and restart the pipeline after the last reply."""
        replies = self.replies()
        now = time.perf_counter()
        for reply in replies:
            waited[str(reply).partition(" ")[0] if isinstance(reply, hiredis.ReplyError) else NO_ERROR].append(
                now - self._began
            )
            self._missing -= 1
            if not self._missing:
                self._begin()


def execute(plan: Neighbour) -> NeighbourResult:
    """Execute `plan` until standard input closes."""
    raise_limit()
    waited: defaultdict[str, array[float]] = defaultdict(lambda: array("d"))
    lost = 0
    began = time.perf_counter()
    with selectors.DefaultSelector() as selector:
        selector.register(sys.stdin, selectors.EVENT_READ)
        for _ in range(plan.connections):
            _connect(plan, selector)
        while True:
            for key, events in selector.select():
                connection = key.data
                if connection is None:
                    seconds = time.perf_counter() - began
                    medians_ms = {code: 1000 * statistics.median(each) for code, each in waited.items()}
                    return NeighbourResult(
                        {code: len(each) / seconds for code, each in waited.items()}, lost, medians_ms
                    )
                try:
                    if events & selectors.EVENT_READ:
                        connection.receive(waited)
                    elif events & selectors.EVENT_WRITE:
                        connection.send()
                except OSError:
                    lost += 1
                    selector.unregister(connection.socket)
                    connection.socket.close()
                    _connect(plan, selector)
                else:
                    if connection.wanted != key.events:
                        selector.modify(connection.socket, connection.wanted, connection)


def _connect(plan: Neighbour, selector: selectors.BaseSelector) -> None:
    connection = _Connection(plan)
    selector.register(connection.socket, connection.wanted, connection)


def main() -> None:
    """Read a plan, execute it, and print the result."""
    plan = msgspec.json.decode(sys.stdin.buffer.readline(), type=Neighbour)
    sys.stdout.write(msgspec.json.encode(execute(plan)).decode())


if __name__ == "__main__":
    main()
