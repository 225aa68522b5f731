"""Waiting for a condition in another process, and the error for all that keeps a measurement from being made."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

Found = TypeVar("Found")
WAIT_SECONDS = 120.0


class BenchmarkFailed(Exception):
    """Servers or tools did not do what a measurement needs; what was measured before still holds."""


class NotMeasured(Exception):
    """What is needed for this measurement is not there. The message says what, and how to get it."""


def wait_for(what: str, probe: Callable[[], Found | None], timeout_s: float = WAIT_SECONDS) -> Found:
    """The first answer of `probe` that is true.

    Raises:
        BenchmarkFailed: there was none in time; the message names `what`.
    """
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        found = probe()
        if found:
            return found
        time.sleep(0.01)
    raise BenchmarkFailed(f"waited {timeout_s:g} s in vain for {what}")
