"""RQ jobs for the tests. Each records its runs in a file, so that a test can count them."""

import os
import threading


def note(path: str, number: int, seconds: float = 0.0) -> int:
    """Record a run of job `number`, wait for `seconds`, and return the square of `number`."""
    descriptor = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    try:
        os.write(descriptor, b"%d\n" % number)
    finally:
        os.close(descriptor)
    threading.Event().wait(seconds)  # simulated work
    return number * number


def fail(path: str, number: int) -> None:
    """Record a run and raise."""
    note(path, number)
    raise ValueError(f"job {number} fails")


def noted(path: str) -> list[int]:
    """Return the numbers of the jobs that have run, in order."""
    try:
        with open(path, encoding="ascii") as file:
            return [int(line) for line in file]
    except FileNotFoundError:
        return []
