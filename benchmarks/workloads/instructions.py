"""Function calls and bytecodes that raftkv executes per request, counted in a deterministic cluster.

Call counts are the same in every Python version, so a test guards them against regressions. Bytecode counts depend on
the interpreter.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from types import FrameType
from typing import Any, Final

import structlog
from msgspec.structs import replace

from raftkv_bench.loads.closed_loop import VALUE_BYTES, Load
from raftkv_bench.loads.lockstep import Lockstep
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.workloads.stages import LOADS

VALUE: Final = b"x" * VALUE_BYTES
ROUNDS: Final = 2
_INLINED: Final = frozenset(("<listcomp>", "<dictcomp>", "<setcomp>"))
"""Comprehensions, which are calls only up to Python 3.11 and so are not counted."""


@dataclass
class Executed:
    """Instruction counts of one node."""

    calls: float = 0
    bytecodes: float = 0


def per_request(directory: Path, recorder: Recorder) -> None:
    """Count instructions for the same `LOADS` as the CPU profile."""
    for load in LOADS:
        recorder.set_status(load.label)
        for role, executed in zip(("leader", "follower"), count(directory / load.label, load), strict=True):
            recorder.figure(f"{load.label}: {role}", executed.calls, "calls")
            recorder.figure(f"{load.label}: {role}", executed.bytecodes, "bytecodes")


def count(directory: Path, load: Load) -> tuple[Executed, Executed]:
    """Return the leader's and a follower's instructions per request of `load`.

    The count uses a new cluster, and all clients send at once.

    Raises:
        BenchmarkFailed: A request got an unexpected reply.
    """
    with structlog.testing.capture_logs(), Lockstep(directory) as cluster:
        _ask(cluster, replace(load, operation="SET"))
        _ask(cluster, load)  # warm up: a follower applies each entry when the next one arrives
        leader, followers = Executed(), Executed()
        with _counting(lambda: leader if cluster.active_node is cluster.leader else followers):
            for _ in range(ROUNDS):
                _ask(cluster, load)
    requests = ROUNDS * load.clients * load.pipeline
    return _each(leader, requests), _each(followers, requests * (len(cluster.nodes) - 1))


def _each(executed: Executed, parts: int) -> Executed:
    return Executed(executed.calls / parts, executed.bytecodes / parts)


def _ask(cluster: Lockstep, load: Load) -> None:
    rest, reply = ((VALUE,), b"+OK\r\n") if load.operation == "SET" else ((), b"$%d\r\n%b\r\n" % (len(VALUE), VALUE))
    requests = [encode(load.operation.encode(), key(number), *rest) for number in range(load.clients * load.pipeline)]
    received = cluster.ask([b"".join(requests[client :: load.clients]) for client in range(load.clients)])
    if wrong := set(received) - {reply * load.pipeline}:
        raise BenchmarkFailed(f"{load.label} got the unexpected reply {wrong.pop()[:200]!r}")


@contextmanager
def _counting(account: Callable[[], Executed]) -> Iterator[None]:
    """Add the raftkv code that this thread executes to the current `account()`. Resuming a generator is a call."""

    def step(frame: FrameType, event: str, argument: object) -> Any:
        account().bytecodes += event == "opcode"
        return step

    def call(frame: FrameType, event: str, argument: object) -> Any:
        if frame.f_globals.get("__name__", "").partition(".")[0] != "raftkv":
            return None
        account().calls += frame.f_code.co_name not in _INLINED
        frame.f_trace = (
            step  # Newer Pythons report opcodes only if the frame already has a tracer when they are enabled.
        )
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        return step

    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = (
        True  # Python 3.12 reports opcodes only if some frame enabled them before `settrace`.
    )
    sys.settrace(call)
    try:
        yield
    finally:
        sys.settrace(before)
