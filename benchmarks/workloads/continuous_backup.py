"""What a continuous backup loses when all nodes die, what it costs, and how long its restore takes."""

import importlib.util
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed, NotMeasured
from raftkv_bench.resp import Connection
from raftkv_bench.results import Recorder
from raftkv_bench.systems.backed_up import BackedUpNode, BackedUpRaftkv
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.s3_server import BUCKET, S3Server, running_s3
from raftkv_bench.systems.servers import HOST, Node, process_usage

LOSS: Final = "Continuous backup: loss"
COST: Final = "Continuous backup: cost"
RESTORE: Final = "Continuous backup: restore"

WORST_LOSS: Final = "writes lost, worst"
DESTINATIONS: Final = ("directory", "S3")
SEQUENTIAL_RATIO: Final = "restore time relative to sequential downloads"
TIME_RATIO: Final = "restore time at ten times the pieces"
MEMORY_RATIO: Final = "restore memory at ten times the pieces"

_AFTER_FAILOVER_S: Final = 2.0
REQUEST_S: Final = 0.02
_SHORTEST_INTERVAL_MS: Final = 10
_RESTORE_TIMEOUT_S: Final = 1800


class _Restored(NamedTuple):
    seconds: float
    peak_bytes: int
    counter: int
    keys: int


def cost_label(destination: str) -> str:
    """Return the label of the CPU time with a backup to `destination`, relative to that without."""
    return f"{destination}: CPU time relative to no backup"


@contextmanager
def s3_store() -> Iterator[S3Server]:
    """Run an S3 server in this process. Raises `NotMeasured` if no node could reach it."""
    if importlib.util.find_spec("s3fs") is None:
        raise NotMeasured("s3fs not found; pip install s3fs")
    with running_s3() as store:
        yield store


def loss(directory: Path, recorder: Recorder, *, runs: int) -> None:
    """Kill all nodes of `runs` new clusters that back up to S3. In every other run, the leader dies 2 s earlier."""
    losses_s = []
    for run in range(runs):
        recorder.set_status(f"run {run + 1} of {runs}")
        # The runs end at evenly spaced moments between two uploads.
        losses_s.append(_lose_all(directory / str(run), seconds=2 + run / runs, has_failover=run % 2 == 1))
        shutil.rmtree(directory / str(run))
    recorder.figure(WORST_LOSS, max(losses_s), "s")
    recorder.figure("writes lost, worst after a failover", max(losses_s[1::2]), "s")
    recorder.figure("writes lost, median", median(losses_s), "s")


def _lose_all(directory: Path, *, seconds: float, has_failover: bool) -> float:
    """Return how long before the end the oldest lost write was acknowledged."""
    with s3_store() as store:
        with BackedUpRaftkv(directory, store) as servers:
            leader = servers.wait_for_leader()
            servers.wait_until_backed_up(leader)
            followers = [node for node in servers.nodes if node != leader]
            acknowledged_s = count_for(followers[0], seconds)
            if has_failover:
                servers.kill(leader)
                acknowledged_s += count_for(followers[0], _AFTER_FAILOVER_S)
            # An uploading child would outlive its node for a moment, but not its machine.
            store.deny = lambda method, query: method not in ("GET", "HEAD")
            ended_s = time.perf_counter()
            for node in followers:
                servers.signal(node, signal.SIGKILL)
        lost_s = acknowledged_s[_restore(directory / "restored", store).counter :]
    return ended_s - lost_s[0] if lost_s else 0.0


def count_for(node: Node, seconds: float) -> list[float]:
    """Increment a counter for `seconds`, and return the time of each acknowledgement."""
    times_s, end_s = [], time.perf_counter() + seconds
    with Connection(node.client_port) as client:
        while time.perf_counter() < end_s:
            client.call(b"INCR", b"counter")
            times_s.append(time.perf_counter())
    return times_s


def cost(directory: Path, recorder: Recorder, *, seconds: float, rounds: int) -> None:
    """Compare the CPU time per write of a cluster for each destination with that of one without backups."""
    load = Load("SET", 64, seconds)
    with ExitStack() as stack:
        store = stack.enter_context(s3_store())
        clusters = [
            Raftkv(directory / "plain"),
            BackedUpRaftkv(directory / "directory"),
            BackedUpRaftkv(directory / "s3", store),
        ]
        costs = {stack.enter_context(servers): list[float]() for servers in clusters}
        for servers in clusters:
            _cpu_s_per_write(servers, load)  # this includes the start and the first full backup
        for number in range(rounds):
            recorder.set_status(f"round {number + 1} of {rounds}")
            first = number % len(clusters)
            for servers in clusters[first:] + clusters[:first]:
                costs[servers].append(_cpu_s_per_write(servers, load))
    plain, *others = costs.values()
    for destination, own in zip(DESTINATIONS, others, strict=True):
        ratios = [one / without for one, without in zip(own, plain, strict=True)]
        recorder.figure(cost_label(destination), median(ratios), "times")


def _cpu_s_per_write(servers: Raftkv, load: Load) -> float:
    leader, before_s = servers.wait_for_leader(), servers.cpu_with_all_children_s()
    requests = servers.closed_loop(load).requests
    if isinstance(servers, BackedUpRaftkv):
        servers.wait_until_backed_up(leader)
    return (servers.cpu_with_all_children_s() - before_s) / requests


def restore(directory: Path, recorder: Recorder, *, keys: int, segments: int) -> None:
    """Restore a full backup of `keys` and then `segments` from a slow S3 server, and again with ten times as many."""
    source, results, writes = BackedUpNode(directory / "source", interval_ms=None), [], 0
    with s3_store() as store:
        store.delay_s = REQUEST_S
        with source:
            source.fill(keys)
        source.interval_ms = _SHORTEST_INTERVAL_MS
        for count in (segments, 10 * segments):
            recorder.set_status(f"writing {count:,} segments")
            writes += _write_segments(source, count)
            files = [path for path in source.backups.rglob("*") if path.is_file()]
            store.objects = {str(path.relative_to(source.backups)): path.read_bytes() for path in files}
            recorder.set_status(f"restoring {count:,} segments")
            results.append(restored := _restore(directory / str(count), store))
            if restored.counter != writes or restored.keys < keys:
                raise BenchmarkFailed(
                    f"the restore reached {restored.counter:,} of {writes:,} writes, and has {restored.keys:,} keys"
                )
            recorder.figure(f"{count:,} pieces: restore", restored.seconds, "s")
            recorder.figure(f"{count:,} pieces: peak memory", restored.peak_bytes / 1e6, "MB")
            if count == segments:
                recorder.set_status("downloading sequentially")
                recorder.figure(SEQUENTIAL_RATIO, restored.seconds / _download_all(store), "times")
    few, many = results
    recorder.figure(TIME_RATIO, many.seconds / few.seconds, "times")
    recorder.figure(MEMORY_RATIO, many.peak_bytes / few.peak_bytes, "times")


def _write_segments(source: BackedUpNode, count: int) -> int:
    """Run the node and count until its backup has `count` segments. Return the number of writes."""
    [node], writes = source.nodes, 0
    with source:
        source.wait_until_backed_up(node)
        while (missing := count - len(list(source.backups.glob("*-log-*/*/*")))) > 0:
            writes += len(count_for(node, missing * _SHORTEST_INTERVAL_MS / 1000))
            source.wait_until_backed_up(node)
        source.stop(node)
    return writes


def _download_all(store: S3Server) -> float:
    """Return the seconds for one bare GET of each object, on one connection."""
    began = time.perf_counter()
    with closing(HTTPConnection(HOST, store.server_port, timeout=WAIT_SECONDS)) as connection:
        for name in store.objects:
            connection.request("GET", f"/{BUCKET}/{name}")
            connection.getresponse().read()
    return time.perf_counter() - began


def _restore(directory: Path, store: S3Server) -> _Restored:
    """Measure `raftkv backup restore`. Then start the restored node to see what it holds."""
    servers = BackedUpNode(directory, store, interval_ms=None)
    [node] = servers.nodes
    command = [sys.executable, "-m", "raftkv_cli", "backup", "restore", servers.destination, "--name", node.name]
    command += ["--data-dir", str(node.directory), "--peer", f"{HOST}:{node.peer_port}"]
    began, peak_bytes = time.perf_counter(), 0
    with subprocess.Popen(
        command, env=servers.environment(), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    ) as process:
        try:
            while process.poll() is None and time.perf_counter() < began + _RESTORE_TIMEOUT_S:
                if usage := process_usage(process.pid):
                    peak_bytes = max(peak_bytes, usage.resident_bytes)
                time.sleep(0.02)
        finally:
            process.kill()
        seconds, (_, errors) = time.perf_counter() - began, process.communicate()
    if process.returncode:
        raise BenchmarkFailed(f"the restore failed: {errors.decode(errors='replace')}")
    with servers, Connection(node.client_port) as client:
        return _Restored(seconds, peak_bytes, client.call(b"INCRBY", b"counter", b"0"), client.call(b"DBSIZE"))
