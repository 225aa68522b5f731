"""etcd's own load generators: `benchmark`, which comes with its sources, and `etcdctl check perf`, which everybody has.

A Python client of etcd would measure itself, so there is none for throughput.
"""

from __future__ import annotations

import re
import shutil
from functools import partial

from raftkv_bench.loads.closed_loop import FEWEST, VALUE_BYTES, WARM_UP_SHARE, Load, Measured, run_tool, timed
from raftkv_bench.polling import BenchmarkFailed, NotMeasured

MAX_CONNECTIONS = 100
"""More clients share these, as in the measurements that etcd publishes."""
WRITING_CLIENTS = 1_000
READ_KEY = "key:000000000000"
CHECK_PERF_CLIENTS = 1_000
CHECK_PERF_KEY_BYTES = 256
CHECK_PERF_VALUE_BYTES = 1_024
CHECK_PERF_LIMIT = 15_000
"""`--load xl` asks for no more writes a second than this."""


def etcd_benchmark(endpoints: str, load: Load) -> Measured:
    """What `benchmark` measures at the node of `endpoints` that leads. Reads are linearizable, and all of `READ_KEY`.

    Raises:
        NotMeasured: it is not on the path, or there is no such load.
    """
    if load.pipeline != 1:
        raise NotMeasured("etcd's clients have no pipelines")
    asked = ["put", *_written(load)] if load.operation == "SET" else ["range", READ_KEY, "--consistency", "l"]
    return timed(load, partial(_run, [*_benchmark(endpoints, load.clients), *asked]))


def transactions(endpoints: str, load: Load, puts: int) -> Measured:
    """The same for transactions, each of which is so many `puts` of `load`."""
    return timed(
        load, partial(_run, [*_benchmark(endpoints, load.clients), "txn-put", "--txn-ops", str(puts), *_written(load)])
    )


def paced(endpoints: str, load: Load, rate: int) -> Measured:
    """The same for no more than `rate` puts a second, after a warm-up. That is no open loop: a latency counts from when the request is
    sent, and none is while all clients wait."""
    command = [*_benchmark(endpoints, load.clients), "put", "--rate", str(rate), *_written(load)]
    _run(command, max(FEWEST, round(rate * load.seconds * WARM_UP_SHARE)))
    return _run(command, max(FEWEST, round(rate * load.seconds)))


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
    """Write `keys` different keys of 16 bytes, with `benchmark`.

    Raises:
        NotMeasured: it is not on the path.
    """
    run_tool([
        *_benchmark(endpoints, WRITING_CLIENTS), "put", "--key-size", "16", "--val-size", str(VALUE_BYTES), "--sequential-keys",
        "--key-space-size", str(keys), "--total", str(keys),
    ])  # fmt: skip


def _benchmark(endpoints: str, clients: int) -> list[str]:
    """How its command line begins."""
    if shutil.which("benchmark") is None:
        raise NotMeasured(
            "etcd's load generator `benchmark` is not on the path; it comes with etcd's sources, in tools/benchmark"
        )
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
    """What `benchmark` has printed.

    Raises:
        BenchmarkFailed: there is no result in it, or requests have failed.
    """
    rate = re.search(r"Requests/sec:\s+([\d.e+-]+)", text)
    found = re.findall(r"([\d.]+)% in ([\d.e+-]+) (secs|ms)", text)  # newer ones tell milliseconds
    latencies_ms = {percentile: float(value) * (1 if unit == "ms" else 1000) for percentile, value, unit in found}
    if rate is None or "50" not in latencies_ms or "Error distribution" in text:
        raise BenchmarkFailed(f"etcd's benchmark printed no result: {text.strip()[-500:]}")
    return Measured(float(rate[1]), latencies_ms["50"], latencies_ms["99"], cores)


def check_perf(endpoints: str) -> tuple[float, float]:
    """Writes a second of `etcdctl check perf --load xl`, which takes a minute, and the processors that it kept busy."""
    output = run_tool(["etcdctl", "--endpoints", endpoints, "check", "perf", "--load", "xl"], accepted=(0, 1))
    return parse_check_perf(output.text), output.cores


def parse_check_perf(text: str) -> float:
    """Writes a second, whether etcd finds them enough or too few.

    Raises:
        BenchmarkFailed: there is no result in `text`, or writes have failed.
    """
    found = re.search(r"Throughput[^\d]*(\d+) writes/s", text)
    if found is None or "too many errors" in text:  # it counts those that did not fail, however few
        raise BenchmarkFailed(f"etcdctl check perf printed no result: {text.strip()[-500:]}")
    return float(found[1])
