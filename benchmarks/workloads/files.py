"""The file system: the speed and client memory of a large file, and the cost of a listing beside many other files."""

import json
import statistics
import subprocess
import sys
import time
from importlib.util import find_spec

import raftkv
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST
from raftkv_bench.workloads.idle import wait_until_idle

LARGE_FILE = "Large file"
LISTING = "File listing"

LISTED_FILES = 100
FILES_PER_DIRECTORY = 1_000
LIMIT_S = 900


def _url(servers: Raftkv) -> str:
    if find_spec("fsspec") is None:
        raise NotMeasured("fsspec is not installed; run pip install fsspec")
    servers.wait_for_leader()
    return "raftkv://" + ",".join(f"{HOST}:{node.client_port}" for node in servers.nodes)


def large_file(servers: Raftkv, recorder: Recorder, *, mebibytes: int) -> None:
    """Write a file of random bytes and read it back, in blocks of 1 MiB."""
    recorder.set_status(f"writing and reading {mebibytes:,} MiB")
    client = subprocess.run(
        [sys.executable, "-m", "raftkv_bench.loads.file_client", _url(servers), str(mebibytes)],
        env=servers.environment(),
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
    if client.returncode:
        raise BenchmarkFailed(f"the client exited with code {client.returncode}: {client.stderr[-500:]}")
    figures = json.loads(client.stdout)
    recorder.figure("write", figures["write"], "MiB/s")
    recorder.figure("raw SETs of 128 KiB", figures["raw"], "MiB/s")
    recorder.figure("read", figures["read"], "MiB/s")
    if figures["memory"] is not None:
        recorder.figure("peak client memory", figures["memory"], "MB")


def listing(servers: Raftkv, recorder: Recorder, *, others: int, times: int) -> None:
    """List one directory, before and after `others` empty files are created in the directories beside it."""
    fs = raftkv.fs.FileSystem(_url(servers), timeout=60, skip_instance_cache=True)

    def measure(name: str) -> None:
        wait_until_idle(servers)
        latencies = []
        for _ in range(times):
            began = time.perf_counter()
            fs.ls("/listed")
            latencies.append(time.perf_counter() - began)
        recorder.figure(name, statistics.median(latencies) * 1000, "ms")

    with fs.transaction:
        for number in range(min(LISTED_FILES, others)):
            fs.touch(f"/listed/{number}")
    measure("ls alone: p50")
    recorder.set_status(f"creating {others:,} files")
    with fs.transaction:
        for number in range(others):
            fs.touch(f"/other{number // FILES_PER_DIRECTORY}/{number}")
    measure("ls beside the other files: p50")
    for name, operation in (("checkpoint", fs.checkpoint), ("delete a checkpoint", fs.delete_checkpoint)):
        began = time.perf_counter()
        operation("/", "all")
        recorder.figure(name, time.perf_counter() - began, "s", others, "files")
