"""Closed-loop load: each client sends its next request as soon as the previous one is answered.

The external tools take a request count rather than a duration. The count comes from a warm-up run, which is repeated
with more requests until it is long enough to estimate the throughput.
"""

import os
import subprocess
import time
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from raftkv_bench.polling import BenchmarkFailed

KEYS = 10_000
VALUE_BYTES = 100
WARM_UP_SHARE = 0.25
WARM_UP_TOLERANCE = 0.7
"""A warm-up that reached this fraction of its intended length is not repeated."""
MIN_REQUESTS = 100
"""Fewer requests give no meaningful percentiles."""
TOOL_SECONDS = 900.0


class Load(Struct, frozen=True):
    """A closed-loop load.

    Attributes:
        pipeline: Requests that each client sends at a time.
        keys: Size of the key space from which keys are drawn.
        prefix_bytes: Bytes added to the usual 16-byte key of a SET.
    """

    operation: Literal["SET", "GET"]
    clients: int
    seconds: float
    pipeline: int = 1
    value_bytes: int = VALUE_BYTES
    keys: int = KEYS
    prefix_bytes: int = 0

    @property
    def label(self) -> str:
        """The load's name in tables, such as "SET, 64 clients x 32"."""
        return f"{self.operation}, {self.clients:,} client{'s' * (self.clients > 1)}" + f" x {self.pipeline}" * (
            self.pipeline > 1
        )


class Measured(Struct, frozen=True):
    """The result of a load.

    Attributes:
        client_cores: Average number of cores that the load generator used.
        requests: Requests sent, including the warm-up; 0 if unknown.
        builtin_generator: Whether `loads.builtin` generated the load.
    """

    per_second: float
    p50_ms: float
    p99_ms: float
    client_cores: float
    requests: int = 0
    builtin_generator: bool = False


class Output(NamedTuple):
    """A tool's output, the average number of cores it used, and its running time."""

    text: str
    cores: float
    seconds: float


def timed(load: Load, run: Callable[[int], Measured], min_per_client: int = 2) -> Measured:
    """Warm up, then call `run` with a request count that takes about `load.seconds`, and return its result.

    Each client sends at least `min_per_client` requests or pipelines in every run.
    """
    count = made = max(MIN_REQUESTS, min_per_client * load.clients * load.pipeline)
    warm = run(count)
    # A run that is too short to time reports an infinite rate.
    while count < WARM_UP_TOLERANCE * (more := int(min(warm.per_second * load.seconds * WARM_UP_SHARE, 20 * count))):
        count = more
        made += count
        warm = run(count)
    count = max(int(warm.per_second * load.seconds), count)
    return replace(run(count), requests=made + count)


def run_tool(command: Sequence[str], accepted: Sequence[int] = (0,), stdin: bytes = b"") -> Output:
    """Run a load generator to completion, with `stdin` as its input.

    No other child process may be reaped meanwhile, because its CPU time would be counted too.

    Raises:
        BenchmarkFailed: The tool timed out, or its exit code is not in `accepted`.
    """
    before, began = os.times(), time.perf_counter()
    try:
        done = subprocess.run(command, capture_output=True, timeout=TOOL_SECONDS, check=False, input=stdin)
    except subprocess.TimeoutExpired as error:
        raise BenchmarkFailed(f"{command[0]} did not finish within {TOOL_SECONDS:g} s") from error
    seconds, after = time.perf_counter() - began, os.times()
    text = done.stdout.decode(errors="replace")
    if done.returncode not in accepted:
        why = (done.stderr.decode(errors="replace") or text).strip()[-500:]
        raise BenchmarkFailed(f"{command[0]} exited with code {done.returncode}: {why}")
    used = after.children_user + after.children_system - before.children_user - before.children_system
    return Output(text, used / seconds, seconds)
