"""Clients that others have to live with: so many connections, each of which asks for a whole pipeline, and again when it is answered, or
without end when it reads no answers. `python -m raftkv_bench.loads.noisy_neighbour` reads a plan, goes on until its input ends, and
prints what came.

Errors are counted and end nothing: some of these clients are there to be refused. Whoever is disconnected comes again.
"""

from __future__ import annotations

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

from raftkv.loopback import HOST
from raftkv.server.open_files import raise_limit
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed

RECEIVE_BYTES = 1 << 18
NO_ERROR = ""


class Neighbour(Struct, frozen=True):
    """`pipeline`: requests that each of the `connections` sends in one go, which have so many `replies`. `reads`: whether it reads them."""

    port: int
    pipeline: bytes
    replies: int
    connections: int
    reads: bool = True


class Came(Struct, frozen=True):
    """What came of a plan. `replies`: how many there were a second, by the code of the error, `NO_ERROR` for the others. `lost`:
    connections that the server closed. `median_ms`: how long after the beginning of their pipeline the replies came, by their code."""

    replies: dict[str, float]
    lost: int
    median_ms: dict[str, float]


class Beside:
    """Has a plan carried out by a process of its own; a context manager that leaves none behind."""

    def __init__(self, plan: Neighbour) -> None:
        self._plan = msgspec.json.encode(plan) + b"\n"

    def __enter__(self) -> Self:
        command = [sys.executable, "-m", "raftkv_bench.loads.noisy_neighbour"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        if self._process.stdin is not None:  # it is not, and mypy does not know it
            self._process.stdin.write(self._plan)
            self._process.stdin.flush()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()
        self._process.communicate()

    def end(self) -> Came:
        """End it, and hear what came.

        Raises:
            BenchmarkFailed: it did not go on until now.
        """
        output, errors = self._process.communicate(timeout=WAIT_SECONDS)
        if self._process.returncode:
            raise BenchmarkFailed(
                f"the neighbour ended with exit code {self._process.returncode}: {errors.decode()[-500:]}"
            )
        return msgspec.json.decode(output, type=Came)


class _Connection:
    """One of the clients."""

    def __init__(self, plan: Neighbour) -> None:
        self.socket = socket.create_connection((HOST, plan.port), timeout=WAIT_SECONDS)
        self.socket.setblocking(False)
        self._plan = plan
        self._reader = hiredis.Reader()
        self._begin()

    def _begin(self) -> None:
        self._unsent = memoryview(self._plan.pipeline)
        self._missing = self._plan.replies
        self._began = time.perf_counter()

    @property
    def wanted(self) -> int:
        """The events that it waits for."""
        return (selectors.EVENT_READ if self._plan.reads else 0) | (selectors.EVENT_WRITE if self._unsent else 0)

    def send(self) -> None:
        """Send as much as the server takes."""
        self._unsent = self._unsent[self.socket.send(self._unsent) :]
        if not (self._unsent or self._plan.reads):
            self._begin()

    def receive(self, waited: defaultdict[str, array[float]]) -> None:
        """Note the seconds that the replies took which have come, by their code, and begin again after the last."""
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            raise ConnectionResetError
        self._reader.feed(data)
        now = time.perf_counter()
        while (reply := self._reader.gets()) is not False:
            waited[str(reply).partition(" ")[0] if isinstance(reply, hiredis.ReplyError) else NO_ERROR].append(
                now - self._began
            )
            self._missing -= 1
            if not self._missing:
                self._begin()


def carry_out(plan: Neighbour) -> Came:
    """`plan`, until the input ends."""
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
                    return Came({code: len(each) / seconds for code, each in waited.items()}, lost, medians_ms)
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
    """Read a plan, carry it out, print what came."""
    plan = msgspec.json.decode(sys.stdin.buffer.readline(), type=Neighbour)
    sys.stdout.write(msgspec.json.encode(carry_out(plan)).decode())


if __name__ == "__main__":
    main()
