"""Run redis-benchmark against any server that speaks RESP."""

import csv
import random
import shutil
from pathlib import Path

from raftkv.net.loopback import HOST
from raftkv_bench.loads.closed_loop import Load, Measured, Output, run_tool, timed
from raftkv_bench.polling import BenchmarkFailed, NotMeasured

REQUESTS_PER_HANDSHAKE = 300
"""The tool's time includes its TLS handshakes. With fewer requests, the rate would be mostly theirs."""
LARGE_VALUE_BYTES = 4 << 10
"""From this size on, a SET's value is incompressible. The tool's own values have 6 random bits in each byte."""


def incompressible(size: int) -> bytes:
    """Return random bytes without a zero, at which redis-benchmark would end the value."""
    return random.Random(size).randbytes(size).replace(b"\0", b"\1")


def _reads_stdin() -> bool:
    """Return whether the tool has the option -x, which older versions lack."""
    return "\n -x " in run_tool(["redis-benchmark", "--help"], accepted=(0, 1)).text


def redis_benchmark(port: int, load: Load, tls_ca: Path | None = None) -> Measured:
    """Run `load` against the server on `port`, with TLS if `tls_ca` is given.

    Raises:
        NotMeasured: redis-benchmark is not installed.
    """
    if shutil.which("redis-benchmark") is None:
        raise NotMeasured("redis-benchmark not found; on Debian: apt-get install redis-tools")
    command = [
        "redis-benchmark",
        "-h",
        HOST,
        "-p",
        str(port),
        "-c",
        str(load.clients),
        "-P",
        str(load.pipeline),
        "-r",
        str(load.keys),
        *([] if tls_ca is None else ["--tls", "--cacert", str(tls_ca)]),
    ]
    asked = ["-t", load.operation.lower(), "-d", str(load.value_bytes)]
    key, value = "k" * load.prefix_bytes + "key:__rand_int__", b""
    if load.operation == "SET" and load.value_bytes >= LARGE_VALUE_BYTES and _reads_stdin():
        asked, value = ["-x", "SET", key], incompressible(load.value_bytes)
    elif load.prefix_bytes:
        asked = ["SET", key, "x" * load.value_bytes]

    def run(count: int) -> Measured:
        output = run_tool([*command, "--csv", "-n", str(count), *asked], stdin=value)
        return parse(output, count)

    return timed(load, run) if tls_ca is None else timed(load, run, REQUESTS_PER_HANDSHAKE)


def parse(output: Output, count: int) -> Measured:
    """Parse the --csv output of a run of `count` requests.

    CPU use is computed over the time spent on requests only. Before that the tool sleeps while it connects, for most of
    a second with 1,000 clients.

    Raises:
        BenchmarkFailed: The output has no result.
    """
    rows = list(csv.DictReader(line for line in output.text.splitlines() if line.startswith('"')))
    if len(rows) != 1:
        raise BenchmarkFailed(f"redis-benchmark printed no result: {output.text.strip()[-500:]}")
    per_second = float(rows[0]["rps"])
    cores = min(1.0, output.cores * output.seconds * per_second / count)  # the tool is single-threaded
    return Measured(per_second, float(rows[0]["p50_latency_ms"]), float(rows[0]["p99_latency_ms"]), cores)
