"""Run `raftkv node` under a sampling profiler: `python -m raftkv_bench.loads.profiler FILE node …`.

On each SIGPROF, the CPU time used since the previous sample is charged to the running raftkv module or to the other
threads. SIGUSR2 writes the totals to FILE and resets them.
"""

import json
import os
import runpy
import signal
import sys
import time
from collections import Counter
from types import FrameType

INTERVAL_SECONDS = 0.001
"""Sampling interval. Most kernels have no finer resolution."""

OTHERS = "threads/"
"""The key under which the time of all other threads is counted."""

_counts: Counter[str] = Counter()
"""CPU time in nanoseconds, by module path without the suffix."""
_seen_ns = [0, 0]


def _sample(number: int, frame: FrameType | None) -> None:
    """Charge the CPU time since the previous sample.

    Any thread's CPU time, including RocksDB's, triggers the signal, but the handler always runs in the main thread,
    even if that is idle. The main thread's time is therefore measured separately.
    """
    own_ns, all_ns = time.thread_time_ns(), time.process_time_ns()
    own_new, all_new = own_ns - _seen_ns[0], all_ns - _seen_ns[1]
    _seen_ns[:] = own_ns, all_ns
    _counts[OTHERS] += max(0, all_new - own_new)
    while frame is not None:
        package, _, module = frame.f_globals.get("__name__", "").partition(".")
        if package == "raftkv":
            _counts[module.replace(".", "/")] += own_new
            return
        frame = frame.f_back
    _counts[""] += own_new


def main() -> None:
    """Install the signal handlers and run the `raftkv` command."""
    path = sys.argv.pop(1)

    def write(number: int, frame: FrameType | None) -> None:
        with open(f"{path}.part", "w", encoding="utf-8") as file:
            json.dump(_counts, file)
        os.replace(f"{path}.part", path)
        _counts.clear()

    signal.signal(signal.SIGUSR2, write)
    signal.signal(signal.SIGPROF, _sample)
    signal.setitimer(signal.ITIMER_PROF, INTERVAL_SECONDS, INTERVAL_SECONDS)
    runpy.run_module("raftkv_cli", run_name="__main__")


if __name__ == "__main__":
    main()
