"""`raftkv node` that notes what its processor time goes to: `python -m raftkv_bench.loads.profiler FILE node …`.

Whenever the process has used a little more of it, that counts for the function at work, or for the other threads. SIGUSR2 writes the
counts into FILE, and begins anew.
"""

from __future__ import annotations

import json
import os
import runpy
import signal
import sys
import time
from collections import Counter
from types import FrameType

EVERY_SECONDS = 0.001
"""Less than that most systems cannot tell apart."""

OTHERS = "threads/"
"""Where the time of all other threads counts."""

_counts: Counter[str] = Counter()
"""Nanoseconds, by the path of the module without its ending."""
_seen_ns = [0, 0]


def _sample(number: int, frame: FrameType | None) -> None:
    """The signal comes for the time of any thread, the database's too, and is always handled by this one, whatever it does or waits for."""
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
    """The command `raftkv`."""
    path = sys.argv.pop(1)

    def write(number: int, frame: FrameType | None) -> None:
        with open(f"{path}.part", "w", encoding="utf-8") as file:
            json.dump(_counts, file)
        os.replace(f"{path}.part", path)
        _counts.clear()

    signal.signal(signal.SIGUSR2, write)
    signal.signal(signal.SIGPROF, _sample)
    signal.setitimer(signal.ITIMER_PROF, EVERY_SECONDS, EVERY_SECONDS)
    runpy.run_module("raftkv_cli", run_name="__main__")


if __name__ == "__main__":
    main()
