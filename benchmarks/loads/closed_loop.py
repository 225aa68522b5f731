"""Load in a closed loop: so many clients, each of which asks again when it has its answer.

How many requests are made is found by a first run, which is the warm-up too: it is repeated with more of them until it takes long enough to
tell how many the system answers in a second.
"""

from __future__ import annotations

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
NEAR_ENOUGH = 0.7
"""A warm-up that was not shorter than so much of its share is not repeated."""
FEWEST = 100
"""Of fewer requests no percentiles can be told."""
TOOL_SECONDS = 900.0


class Load(Struct, frozen=True):
    """What clients ask for. `pipeline`: requests that each client sends at a time. `keys`: among how many theirs are drawn.
    `prefix_bytes`: by how much those of SETs are longer than the usual 16 bytes."""

    operation: Literal["SET", "GET"]
    clients: int
    seconds: float
    pipeline: int = 1
    value_bytes: int = VALUE_BYTES
    keys: int = KEYS
    prefix_bytes: int = 0

    @property
    def label(self) -> str:
        """Who asks for what."""
        return f"{self.operation}, {self.clients:,} client{'s' * (self.clients > 1)}" + f" x {self.pipeline}" * (
            self.pipeline > 1
        )


class Measured(Struct, frozen=True):
    """What came of a load. `client_cores`: processors that the load generator kept busy, on average. `requests`: how many it has made,
    with those of the warm-up; 0 where that is not known."""

    per_second: float
    p50_ms: float
    p99_ms: float
    client_cores: float
    requests: int = 0


class Output(NamedTuple):
    """What a tool has printed, and the processors that it kept busy in the `seconds` from its start to its end."""

    text: str
    cores: float
    seconds: float


def timed(load: Load, run: Callable[[int], Measured]) -> Measured:
    """What `run` measures when it is given as many requests as take about `load.seconds`."""
    count = made = max(FEWEST, 2 * load.clients * load.pipeline)
    warm = run(count)
    # A run that is too short to be timed has infinitely many a second.
    while count < NEAR_ENOUGH * (more := int(min(warm.per_second * load.seconds * WARM_UP_SHARE, 20 * count))):
        count = more
        made += count
        warm = run(count)
    count = max(int(warm.per_second * load.seconds), count)
    return replace(run(count), requests=made + count)


def run_tool(command: Sequence[str], accepted: Sequence[int] = (0,), said: bytes = b"") -> Output:
    """Run a load generator to its end, with `said` as its input. No other child of this process may end meanwhile: the processors that it
    has used would be counted too.

    Raises:
        BenchmarkFailed: it did not end in time, or its exit code is none of those `accepted`.
    """
    before, began = os.times(), time.perf_counter()
    try:
        done = subprocess.run(command, capture_output=True, timeout=TOOL_SECONDS, check=False, input=said)
    except subprocess.TimeoutExpired as error:
        raise BenchmarkFailed(f"{command[0]} did not end in {TOOL_SECONDS:g} s") from error
    seconds, after = time.perf_counter() - began, os.times()
    text = done.stdout.decode(errors="replace")
    if done.returncode not in accepted:
        why = (done.stderr.decode(errors="replace") or text).strip()[-500:]
        raise BenchmarkFailed(f"{command[0]} ended with exit code {done.returncode}: {why}")
    used = after.children_user + after.children_system - before.children_user - before.children_system
    return Output(text, used / seconds, seconds)
