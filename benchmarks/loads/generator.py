"""A RESP load generator. `python -m raftkv_bench.loads.generator` reads a `Plan` and prints a `LoadResult`.

In an open loop, requests are scheduled at a fixed rate regardless of replies, and latency counts from the scheduled
time. This avoids coordinated omission: a one-second server stall delays all requests of that second, not just one. The
closed loop is for requests that redis-benchmark cannot send.

The generator is one thread that waits in `select`, which has microsecond timeouts. It collects raw latencies and builds
the histogram at the end.
"""

import gc
import select
import socket
import sys
import time
from array import array
from collections import defaultdict, deque
from collections.abc import Sequence
from typing import NamedTuple

import hiredis
import msgspec
from msgspec import Struct

from raftkv.net.loopback import HOST
from raftkv_bench.connection import Connection
from raftkv_bench.histogram import encoded
from raftkv_bench.loads.closed_loop import run_tool
from raftkv_bench.polling import BenchmarkFailed

GRACE_S = 30.0
"""How long to wait for each outstanding reply after the last request is sent."""
RECEIVE_BYTES = 1 << 18


class Plan(Struct, frozen=True):
    """The load to generate.

    Attributes:
        requests: Encoded requests, sent in order and repeated as needed.
        rate: Requests per second, or None for a closed loop.
        replies: Number of replies to each element of `requests`.
        warm_up_s: Requests scheduled during this initial period are not counted.
        may_fail: Count error replies. Otherwise the first error aborts the measurement.
    """

    port: int
    requests: list[bytes]
    connections: int
    seconds: float
    rate: float | None = None
    replies: int = 1
    warm_up_s: float = 0.5
    may_fail: bool = False


class LoadResult(Struct, frozen=True):
    """The result of a plan.

    Attributes:
        answered: Successful requests, excluding the warm-up.
        late_ms: p99 of the delay between a request's scheduled and actual send time.
        client_cores: Cores that the generator used.
        histogram: Latencies of the successful requests. See `raftkv_bench.histogram`.
        errors: Latency histograms of the failed requests, by error code.
        failed: Number of failed requests.
        in_time: Successful replies that arrived within the plan's `seconds`, whenever the requests were sent.
    """

    answered: int
    per_second: float
    late_ms: float
    client_cores: float
    histogram: str
    errors: dict[str, str] = {}
    failed: int = 0
    in_time: int = 0


def generate(plan: Plan) -> LoadResult:
    """Execute `plan` in a child process.

    Raises:
        BenchmarkFailed: A request was rejected or got no reply.
    """
    output = run_tool([sys.executable, "-m", "raftkv_bench.loads.generator"], stdin=msgspec.msgpack.encode(plan))
    return msgspec.json.decode(output.text, type=LoadResult)


class _Answer(NamedTuple):
    """A completed request: its scheduled time, and the code of its last error reply, if any."""

    due: float
    error: str


class _Connection(Connection):
    """A connection and the scheduled times of its outstanding requests."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(socket.create_connection((HOST, plan.port), timeout=GRACE_S), RECEIVE_BYTES)
        self.socket.setblocking(False)
        self.due: deque[float] = deque()
        self._plan = plan
        self._missing = plan.replies
        self._error = ""

    def receive(self) -> list[_Answer]:
        """Read from the socket and return the requests that are now complete."""
        try:
            replies = self.replies()
        except ConnectionError as error:
            raise BenchmarkFailed(str(error)) from error
        answered = []
        for reply in replies:
            if isinstance(reply, hiredis.ReplyError):
                if not self._plan.may_fail:
                    raise BenchmarkFailed(f"a request failed with {reply}")
                self._error = str(reply).partition(" ")[0]
            self._missing -= 1
            if not self._missing:
                self._missing = self._plan.replies
                answered.append(_Answer(self.due.popleft(), self._error))
                self._error = ""
        return answered


class _Loop:
    """State shared by open and closed loops: the connections, and the latencies in seconds after the warm-up."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.connections = [_Connection(plan) for _ in range(plan.connections)]
        self._by_number = {one.socket.fileno(): one for one in self.connections}
        self._numbers = list(self._by_number)
        self.began = time.perf_counter()
        self.counted_from = self.began + plan.warm_up_s
        self.end = self.counted_from + plan.seconds
        self.latencies = array("d")
        self.errors: defaultdict[str, array[float]] = defaultdict(lambda: array("d"))
        self.late = array("d")
        self.waiting = 0
        self.in_time = 0
        self.last_answer = self.began

    def step(self, timeout_s: float) -> list[_Connection]:
        """Wait for I/O, record the replies, and return the connections that completed a request."""
        blocked = [number for number, one in self._by_number.items() if one.unsent]
        readable, writable, _ = select.select(self._numbers, blocked, [], max(0.0, timeout_s))
        for number in writable:
            self._by_number[number].send()
        found = []
        for number in readable:
            connection = self._by_number[number]
            answered = connection.receive()
            now = time.perf_counter()
            self.waiting -= len(answered)
            for due, error in answered:
                self.in_time += not error and self.counted_from <= now < self.end
                if due >= self.counted_from:
                    (self.errors[error] if error else self.latencies).append(now - due)
            self.last_answer = now
            if answered:
                found.append(connection)
        return found

    def finish(self) -> None:
        """Wait for the outstanding replies."""
        sent = time.perf_counter()
        while self.waiting:
            left = max(sent, self.last_answer) + GRACE_S - time.perf_counter()
            if left < 0:
                raise BenchmarkFailed(f"{self.waiting} requests got no reply within {GRACE_S:g} s")
            self.step(left)


def open_loop(loop: _Loop, rate: float) -> None:
    """Send requests on schedule, round-robin over the connections."""
    requests, connections = loop.plan.requests, loop.connections
    total = round(rate * (loop.plan.warm_up_s + loop.plan.seconds))
    begun = 0
    while begun < total:
        now = time.perf_counter()
        touched = []
        while begun < total and (due := loop.began + begun / rate) <= now:
            connection = connections[begun % len(connections)]
            connection.unsent += requests[begun % len(requests)]
            connection.due.append(due)
            touched.append(connection)
            loop.late.append(now - due)
            begun += 1
        loop.waiting += len(touched)
        for connection in touched:
            connection.send()
        loop.step(loop.began + begun / rate - time.perf_counter())
    loop.finish()


def closed_loop(loop: _Loop) -> None:
    """Send the next request on each connection as soon as the previous one completes."""
    requests = loop.plan.requests
    begun = 0
    ready: Sequence[_Connection] = loop.connections
    while (now := time.perf_counter()) < loop.end:
        for connection in ready:
            connection.unsent += requests[begun % len(requests)]
            connection.due.append(now)
            connection.send()
            begun += 1
        loop.waiting += len(ready)
        ready = loop.step(loop.end - now)
    loop.finish()


def execute(plan: Plan) -> LoadResult:
    """Execute `plan` in this process."""
    loop = _Loop(plan)
    cpu_began = time.process_time()
    try:
        if plan.rate is None:
            closed_loop(loop)
        else:
            open_loop(loop, plan.rate)
    finally:
        for connection in loop.connections:
            connection.socket.close()
    cores = (time.process_time() - cpu_began) / (time.perf_counter() - loop.began)
    late = sorted(loop.late)
    late_ms = late[int(len(late) * 0.99)] * 1000 if late else 0.0
    answered = len(loop.latencies)
    errors = {code: encoded(latencies) for code, latencies in loop.errors.items()}
    failed = sum(map(len, loop.errors.values()))
    per_second = answered / (loop.last_answer - loop.counted_from)
    return LoadResult(answered, per_second, late_ms, cores, encoded(loop.latencies), errors, failed, loop.in_time)


def main() -> None:
    """Read a plan, execute it, and print the outcome."""
    plan = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Plan)
    gc.freeze()
    gc.disable()  # nothing here creates cycles, and a collection pause would count as server latency
    sys.stdout.write(msgspec.json.encode(execute(plan)).decode())


if __name__ == "__main__":
    main()
