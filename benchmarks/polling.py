"""Polling for a condition in another process, and the suite's two exceptions."""

from collections.abc import Callable

from raftkv.support.polling import poll

WAIT_SECONDS = 120.0


class BenchmarkFailed(Exception):
    """A server or tool failed during a measurement. Earlier measurements remain valid."""


class NotMeasured(Exception):
    """A prerequisite of this measurement is missing. The message names it and says how to get it."""


def wait_for[Found](what: str, probe: Callable[[], Found | None], timeout_s: float = WAIT_SECONDS) -> Found:
    """Call `probe` until it returns a true value, and return that value.

    Raises:
        BenchmarkFailed: `timeout_s` elapsed. The message names `what`.
    """
    found = poll(probe, timeout_s, 0.01)
    if found is None:
        raise BenchmarkFailed(f"timed out after {timeout_s:g} s waiting for {what}")
    return found
