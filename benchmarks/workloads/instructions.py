"""How much Python a request is: calls and bytecodes of raftkv, counted in a cluster where nothing depends on time.

Calls are the same in every version of Python, so a test holds them to what they were. Bytecodes are those of the one that runs this.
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
from raftkv_bench.results import Notebook
from raftkv_bench.workloads.stages import LOADS

VALUE: Final = b"x" * VALUE_BYTES
ROUNDS: Final = 2
_INLINED: Final = frozenset(("<listcomp>", "<dictcomp>", "<setcomp>"))
"""Calls up to Python 3.11 only."""


@dataclass
class Executed:
    """What one node has executed."""

    calls: float = 0
    bytecodes: float = 0


def of_a_request(directory: Path, notebook: Notebook) -> None:
    """Note it for the `LOADS` whose processor time is measured too."""
    for load in LOADS:
        notebook.say(load.label)
        for who, executed in zip(("the leader", "a follower"), count(directory / load.label, load), strict=True):
            notebook.figure(f"{load.label}: {who}", executed.calls, "calls")
            notebook.figure(f"{load.label}: {who}", executed.bytecodes, "bytecodes")


def count(directory: Path, load: Load) -> tuple[Executed, Executed]:
    """What the leader, and what a follower executes for one request of `load`, whose clients ask all at once. The cluster is a new one.

    Raises:
        BenchmarkFailed: a request was not answered as it should.
    """
    with structlog.testing.capture_logs(), Lockstep(directory) as cluster:
        _ask(cluster, replace(load, operation="SET"))
        _ask(cluster, load)  # a follower applies each entry when the next one comes
        leader, followers = Executed(), Executed()
        with _counting(lambda: leader if cluster.at_work is cluster.leader else followers):
            for _ in range(ROUNDS):
                _ask(cluster, load)
    requests = ROUNDS * load.clients * load.pipeline
    return _each(leader, requests), _each(followers, requests * (len(cluster.nodes) - 1))


def _each(executed: Executed, parts: int) -> Executed:
    return Executed(executed.calls / parts, executed.bytecodes / parts)


def _ask(cluster: Lockstep, load: Load) -> None:
    rest, reply = ((VALUE,), b"+OK\r\n") if load.operation == "SET" else ((), b"$%d\r\n%b\r\n" % (len(VALUE), VALUE))
    requests = [encode(load.operation.encode(), key(number), *rest) for number in range(load.clients * load.pipeline)]
    told = cluster.ask([b"".join(requests[client :: load.clients]) for client in range(load.clients)])
    if wrong := set(told) - {reply * load.pipeline}:
        raise BenchmarkFailed(f"{load.label} was answered {wrong.pop()[:200]!r}")


@contextmanager
def _counting(account: Callable[[], Executed]) -> Iterator[None]:
    """Meanwhile what this thread executes of raftkv counts for the `account` of that moment. A generator that goes on is called."""

    def step(frame: FrameType, event: str, argument: object) -> Any:
        account().bytecodes += event == "opcode"
        return step

    def call(frame: FrameType, event: str, argument: object) -> Any:
        if frame.f_globals.get("__name__", "").partition(".")[0] != "raftkv":
            return None
        account().calls += frame.f_code.co_name not in _INLINED
        frame.f_trace = (
            step  # newer Pythons report the bytecodes of a frame only if it has a tracer when they are asked for
        )
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        return step

    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = (
        True  # Python 3.12 tells of bytecodes only if some frame has asked for them before
    )
    sys.settrace(call)
    try:
        yield
    finally:
        sys.settrace(before)
