"""A node without a lasting disk: its start, and with `take_over`, its writes and deploys. Each request to S3 takes 20 ms."""

import shutil
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from itertools import count, pairwise
from pathlib import Path
from statistics import median
from typing import Final

from raftkv_bench.polling import BenchmarkFailed, wait_for
from raftkv_bench.resp import Connection, call
from raftkv_bench.results import Recorder
from raftkv_bench.systems.backed_up import BackedUpNode
from raftkv_bench.systems.s3_server import S3Server
from raftkv_bench.workloads.continuous_backup import REQUEST_S, count_for, s3_store

START: Final = "Without a disk: start"
WRITES: Final = "Without a disk: writes"
DEPLOYS: Final = "Without a disk: deploys"
PAUSE: Final = "Without a disk: pause"

START_RATIO: Final = "a start after many runs, relative to the second"
MEDIAN_WRITE: Final = "median write"
WRITERS_RATIO: Final = "writes a second with 64 writers, relative to one"
LOST: Final = "acknowledged writes lost"
MEDIAN_PAUSE: Final = "pause of a deploy"

_WRITERS: Final = 64
_SAMPLES: Final = 3


class _RestoringNode(BackedUpNode):
    options = ("--restore-if-empty",)


class _TakingNode(BackedUpNode):
    options = ("--restore-if-empty", "--take-over")


class _Instance:
    """A node on a new disk, and a client that adds to a set until the node has gone."""

    def __init__(self, directory: Path, store: S3Server) -> None:
        self._directory = directory
        self.servers = _TakingNode(directory, store)
        [self.node] = self.servers.nodes
        self.acknowledged_s: dict[bytes, float] = {}
        self._ended = threading.Event()
        self._writer = threading.Thread(target=self._write)
        self.servers.start(self.node)
        self._writer.start()

    def _write(self) -> None:
        numbers = count()
        while not self._ended.wait(0.02):
            with suppress(OSError, BenchmarkFailed), Connection(self.node.client_port) as client:
                while not self._ended.is_set():
                    name = f"{self._directory.name}-{next(numbers)}".encode()
                    client.call(b"SADD", b"writes", name)
                    self.acknowledged_s[name] = time.perf_counter()

    def wait_until_it_writes(self) -> None:
        self.servers.wait_for("the new instance to write", lambda: len(self.acknowledged_s) >= _SAMPLES)

    def wait_until_it_stops(self) -> None:
        wait_for("the old instance to stop", lambda: self.servers.status(self.node) is None)

    def end(self) -> None:
        self._ended.set()
        self.servers.end()
        self._writer.join()
        shutil.rmtree(self.node.directory, ignore_errors=True)


@contextmanager
def _slow_store() -> Iterator[S3Server]:
    with s3_store() as store:
        store.delay_s = REQUEST_S
        yield store


def start(directory: Path, recorder: Recorder, *, runs: int) -> None:
    """Compare the time to the first write after `runs` runs with that after one, in pairs."""
    numbers = count()
    with _slow_store() as store:

        def run_on(objects: dict[str, bytes]) -> float:
            store.objects, began = dict(objects), time.perf_counter()
            with _RestoringNode(directory / str(next(numbers)), store) as servers:
                seconds = time.perf_counter() - began
                servers.stop(servers.nodes[0])
            return seconds

        run_on({})
        after_one = store.objects
        for run in range(1, runs):
            recorder.set_status(f"run {run + 1} of {runs}")
            run_on(store.objects)
        after_many = store.objects
        recorder.figure(START_RATIO, median(run_on(after_many) / run_on(after_one) for _ in range(_SAMPLES)), "times")


def writes(directory: Path, recorder: Recorder, *, seconds: float) -> None:
    """Write with one client, and then with 64."""
    with _slow_store() as store, _TakingNode(directory, store) as servers, ThreadPoolExecutor(_WRITERS) as pool:
        [node] = servers.nodes
        count_for(node, seconds / 2)  # the first full backup is made meanwhile
        times_s = count_for(node, seconds)
        together = sum(map(len, pool.map(count_for, [node] * _WRITERS, [seconds] * _WRITERS)))
    recorder.figure(MEDIAN_WRITE, 1000 * median(later - earlier for earlier, later in pairwise(times_s)), "ms")
    recorder.figure(WRITERS_RATIO, together / len(times_s), "times")


def deploys(directory: Path, recorder: Recorder, *, rounds: int) -> None:
    """Replace a writing instance `rounds` times. In turn, it keeps running, is frozen meanwhile, or is killed."""
    instances: list[_Instance] = []
    with _slow_store() as store, ExitStack() as stack:
        for number in range(rounds + 1):
            recorder.set_status(f"deploy {number} of {rounds}")
            instances.append(new := _Instance(directory / str(number), store))
            stack.callback(new.end)
            if number:
                _replace(instances[-2], new, (None, signal.SIGSTOP, signal.SIGKILL)[number % 3])
            new.wait_until_it_writes()
        stack.close()
        with _TakingNode(directory / "last", store) as servers:
            found = set(call(servers.nodes[0].client_port, b"SMEMBERS", b"writes"))
    acknowledged = {name for instance in instances for name in instance.acknowledged_s}
    recorder.figure("acknowledged writes", len(acknowledged), "writes")
    recorder.figure(LOST, len(acknowledged - found), "writes")


def _replace(old: _Instance, new: _Instance, fault: signal.Signals | None = None) -> float:
    """Return the seconds from the start of the last write of `old`, whose reply may wait for `new`, to the first of `new`."""
    if fault is not None:
        old.servers.signal(old.node, fault)
    new.wait_until_it_writes()
    if fault is signal.SIGSTOP:
        old.servers.signal(old.node, signal.SIGCONT)
    old.wait_until_it_stops()
    old.end()
    return min(new.acknowledged_s.values()) - sorted(old.acknowledged_s.values())[-2]


def pause(directory: Path, recorder: Recorder, *, keys: int, runs: int) -> None:
    """Measure overlapping deploys after `runs` earlier runs, with `keys` and with ten times as many."""
    numbers = count()
    with _slow_store() as store, ExitStack() as stack:
        instances = [_Instance(directory / "first", store)]
        stack.callback(instances[0].end)
        instances[0].wait_until_it_writes()

        def deploy() -> float:
            instances.append(_Instance(directory / str(next(numbers)), store))
            stack.callback(instances[-1].end)
            return _replace(instances[-2], instances[-1])

        for run in range(1, runs):
            recorder.set_status(f"run {run + 1} of {runs}")
            deploy()
        for label, size in (MEDIAN_PAUSE, keys), (f"{MEDIAN_PAUSE} at ten times the keys", 10 * keys):
            instances[-1].servers.fill(size)
            recorder.figure(label, median(deploy() for _ in range(_SAMPLES)), "s")
