"""The one deadline of the tests that use real time, and the helpers that apply it.

A shorter timeout belongs only in a test of that timeout.
"""

import subprocess
from collections.abc import Callable, Sequence
from typing import Any

from raftkv_cli import polling
from raftkv_cli.polling import Result

DEADLINE_SECONDS = 60
"""A healthy cluster or program needs a fraction of it; the rest is for a loaded machine."""


def wait_until(what: str, probe: Callable[[], Result | None], timeout_s: float = DEADLINE_SECONDS) -> Result:
    """Return the first truthy result of `probe`. On timeout, fail with a message that names the state `what`."""
    return polling.wait_until(what, probe, timeout_s)


def run_program(command: Sequence[object], *, check: bool = True, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a program to its end, and return its output as text. With `check`, fail with that output unless it exits with 0."""
    words = [str(word) for word in command]
    done = subprocess.run(words, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False, **options)
    assert not check or done.returncode == 0, f"{words} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done
