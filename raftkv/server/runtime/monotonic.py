"""The monotonic clock of a node."""

import sys
import time


def monotonic_ms() -> int:
    """Return monotonic milliseconds that include system suspend where possible, so that a lease expires during it."""
    if sys.platform == "linux":
        return time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
    if sys.platform == "darwin":
        return time.clock_gettime_ns(time.CLOCK_MONOTONIC_RAW) // 1_000_000
    return time.monotonic_ns() // 1_000_000
