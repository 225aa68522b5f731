"""The monotonic clock of a node."""

from __future__ import annotations

import sys
import time


def monotonic_ms() -> int:
    """Milliseconds that also count while the machine sleeps, where the system can tell: a lease must not outlive a suspended lid."""
    if sys.platform == "linux":
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
    if sys.platform == "darwin":
        return time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW) // 1_000_000
    return time.monotonic_ns() // 1_000_000
