"""etcd's load generators: `benchmark`, built from etcd's sources, and `etcdctl check perf`, shipped with etcd.

Without `benchmark`, `loads.builtin` measures the throughput of small values.
"""

import re
import shutil
from functools import partial

from raftkv_bench.loads.closed_loop import MIN_REQUESTS, VALUE_BYTES, WARM_UP_SHARE, Load, Measured, run_tool, timed
from raftkv_bench.polling import BenchmarkFailed, NotMeasured

MAX_CONNECTIONS = 100
"""Additional clients share these connections, as in etcd's published benchmarks."""
WRITING_CLIENTS = 1_000
READ_KEY = "key:000000000000"
CHECK_PERF_CLIENTS = 1_000
CHECK_PERF_KEY_BYTES = 256
CHECK_PERF_VALUE_BYTES = 1_024
CHECK_PERF_LIMIT = 15_000
"""`--load xl` sends at most this many writes per second."""


def etcd_benchmark(endpoints: str, load: Load) -> Measured:
    """Run `benchmark` against the leader among `endpoints`. Reads are linearizable and all fetch `READ_KEY`.

    Raises:
        NotMeasured: `benchmark` is not on the path, or does not support this load.
    """
    if load.pipeline != 1:
        raise NotMeasured("etcd's clients do not support pipelining")
    asked = ["put", *_written(load)] if load.operation == "SET" else ["range", READ_KEY, "--consistency", "l"]
    return timed(load, partial(_run, [*_benchmark(endpoints, load.clients), *asked]))


def transactions(endpoints: str, load: Load, puts: int) -> Measured:
    """Run `benchmark` with transactions of `puts` puts each."""
    return timed(
        load, partial(_run, [*_benchmark(endpoints, load.clients), "txn-put", "--txn-ops", str(puts), *_written(load)])
    )


def paced(endpoints: str, load: Load, rate: int) -> Measured:
    """Warm up, then run `benchmark` limited to `rate` puts per second.

    This is not an open loop: latency counts from the actual send time, and nothing is sent while all clients are
    waiting.
    """
    command = [*_benchmark(endpoints, load.clients), "put", "--rate", str(rate), *_written(load)]
    _run(command, max(MIN_REQUESTS, round(rate * load.seconds * WARM_UP_SHARE)))
    return _run(command, max(MIN_REQUESTS, round(rate * load.seconds)))


def _written(load: Load) -> list[str]:
    return [
        "--key-size",
        str(16 + load.prefix_bytes),
        "--val-size",
        str(load.value_bytes),
        "--key-space-size",
        str(load.keys),
    ]


def _run(command: list[str], count: int) -> Measured:
    output = run_tool([*command, "--total", str(count)])
    return parse_benchmark(output.text, output.cores)


def put_all(endpoints: str, keys: int) -> None:
    """Write `keys` distinct 16-byte keys with `benchmark`.

    Raises:
        NotMeasured: `benchmark` is not on the path.
    """
    run_tool([
        *_benchmark(endpoints, WRITING_CLIENTS), "put", "--key-size", "16", "--val-size", str(VALUE_BYTES),
        "--sequential-keys", "--key-space-size", str(keys), "--total", str(keys),
    ])  # fmt: skip


def _benchmark(endpoints: str, clients: int) -> list[str]:
    """Return the common start of a `benchmark` command line."""
    if shutil.which("benchmark") is None:
        raise NotMeasured("etcd's `benchmark` is not on the path; build it from tools/benchmark in etcd's sources")
    connections = min(clients, MAX_CONNECTIONS)
    return [
        "benchmark",
        "--endpoints",
        endpoints,
        "--target-leader",
        "--precise",
        "--clients",
        str(clients),
        "--conns",
        str(connections),
    ]


def parse_benchmark(text: str, cores: float) -> Measured:
    """Parse the output of `benchmark`.

    Raises:
        BenchmarkFailed: The output has no result, or requests failed.
    """
    rate = re.search(r"Requests/sec:\s+([\d.e+-]+)", text)
    found = re.findall(r"([\d.]+)% in ([\d.e+-]+) (secs|ms)", text)  # newer versions print milliseconds
    latencies_ms = {percentile: float(value) * (1 if unit == "ms" else 1000) for percentile, value, unit in found}
    if rate is None or "50" not in latencies_ms or "Error distribution" in text:
        raise BenchmarkFailed(f"etcd's benchmark printed no result: {text.strip()[-500:]}")
    return Measured(float(rate[1]), latencies_ms["50"], latencies_ms["99"], cores)


def check_perf(endpoints: str) -> tuple[float, float]:
    """Run `etcdctl check perf --load xl` (one minute) and return its writes per second and the cores it used."""
    if shutil.which("etcdctl") is None:
        raise NotMeasured("etcdctl not found; on Debian: apt-get install etcd-client")
    output = run_tool(["etcdctl", "--endpoints", endpoints, "check", "perf", "--load", "xl"], accepted=(0, 1))
    return parse_check_perf(output.text), output.cores


def parse_check_perf(text: str) -> float:
    """Return the writes per second in `text`, whether or not etcd's check passed.

    Raises:
        BenchmarkFailed: The output has no result, or writes failed.
    """
    found = re.search(r"Throughput[^\d]*(\d+) writes/s", text)
    # After errors, the tool still prints a rate for the writes that succeeded, however few.
    if found is None or "too many errors" in text:
        raise BenchmarkFailed(f"etcdctl check perf printed no result: {text.strip()[-500:]}")
    return float(found[1])
