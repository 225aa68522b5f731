"""A ZooKeeper load generator that uses one kazoo connection, in a closed loop or at a fixed rate.

`python -m raftkv_bench.loads.kazoo_client` reads a `Task` from standard input and prints the result.
"""

import random
import statistics
import sys
import threading
import time
from itertools import count

import msgspec
from msgspec import Struct

from raftkv.net.loopback import HOST
from raftkv_bench.loads.closed_loop import WARM_UP_SHARE, Load, Measured, run_tool
from raftkv_bench.polling import BenchmarkFailed

ZNODES = 100


class Task(Struct, frozen=True):
    """The arguments of `kazoo_load`, as passed to the child process."""

    port: int
    load: Load
    rate: int | None


def kazoo_load(port: int, load: Load, rate: int | None = None) -> Measured:
    """Run `load` against the server on `port`, with at most `load.clients` requests in flight.

    With a `rate`, requests are scheduled at that many per second. Latency then counts from the scheduled time and
    includes any wait for a free slot.
    """
    output = run_tool(
        [sys.executable, "-m", "raftkv_bench.loads.kazoo_client"], stdin=msgspec.json.encode(Task(port, load, rate))
    )
    return msgspec.json.decode(output.text, type=Measured)


class _Loop:
    """Sends requests with bounded concurrency and records their latencies."""

    def __init__(self, task: Task) -> None:
        from kazoo.client import KazooClient

        self._load = task.load
        self._rate = task.rate
        self._client = KazooClient(f"{HOST}:{task.port}")
        self._client.start(timeout=30)
        self._value = random.Random(0).randbytes(task.load.value_bytes)
        self._paths = [f"/key{number}" for number in range(ZNODES)]
        for path in self._paths:
            self._client.ensure_path(path)
            self._client.set(path, self._value)
        self._slots = threading.Semaphore(task.load.clients)
        self._failed: list[str] = []

    def run(self, seconds: float) -> Measured:
        """Measure for `seconds`."""
        taken: list[float] = []
        cpu_began, began = time.process_time(), time.perf_counter()
        for number in count():
            due = time.perf_counter() if self._rate is None else began + number / self._rate
            if due >= began + seconds or self._failed:
                break
            if (early := due - time.perf_counter()) > 0:
                time.sleep(early)
            self._slots.acquire()
            self._request(self._paths[number % ZNODES], time.perf_counter() if self._rate is None else due, taken)
        for _ in range(self._load.clients):
            self._slots.acquire()
        took = time.perf_counter() - began
        self._slots.release(self._load.clients)
        if self._failed:
            raise BenchmarkFailed(f"ZooKeeper rejected a request: {self._failed[0]}")
        cuts = statistics.quantiles(taken, n=100)
        return Measured(len(taken) / took, cuts[49] * 1000, cuts[98] * 1000, (time.process_time() - cpu_began) / took)

    def _request(self, path: str, began: float, taken: list[float]) -> None:
        def done(result: object) -> None:
            taken.append(time.perf_counter() - began)
            if error := getattr(result, "exception", None):
                self._failed.append(repr(error))
            self._slots.release()

        if self._load.operation == "SET":
            self._client.set_async(path, self._value).rawlink(done)
        else:
            # The sync makes the server catch up with its leader. A session's requests run in order, so the read follows
            # at once, in the same round trip. It is still not linearizable: a sync is not confirmed by a quorum.
            self._client.sync_async(path)
            self._client.get_async(path).rawlink(done)

    def close(self) -> None:
        """Close the session."""
        self._client.stop()


def main() -> None:
    """Warm up, measure, and print the result."""
    task = msgspec.json.decode(sys.stdin.buffer.read(), type=Task)
    loop = _Loop(task)
    loop.run(task.load.seconds * WARM_UP_SHARE)
    measured = loop.run(task.load.seconds)
    loop.close()
    sys.stdout.write(msgspec.json.encode(measured).decode())


if __name__ == "__main__":
    main()
