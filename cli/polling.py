"""Polling for a condition in another process."""

from collections.abc import Callable
from typing import TypeVar

from raftkv.support.polling import poll

Result = TypeVar("Result")
POLL_SECONDS = 0.02


class WaitTimeout(Exception):
    """A wait timed out. The message names the condition and the timeout."""


def wait_until[Result](what: str, probe: Callable[[], Result | None], timeout_s: float) -> Result:
    """Call `probe` repeatedly and return its first truthy result.

    Args:
        what: The awaited condition, for the error message.
        probe: Checks the condition. Its exceptions propagate.
        timeout_s: How long to keep polling.

    Raises:
        WaitTimeout: The condition was not met in time.
    """
    found = poll(probe, timeout_s, POLL_SECONDS)
    if found is None:
        raise WaitTimeout(f"timed out after {timeout_s:g} s waiting for {what}")
    return found
