"""Distinguishes a data directory that existed before the tests from one that they have made or copied."""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

_FILE_CLOCK_LAG_NS: Final = 20_000_000
"""File systems stamp files with a clock that advances only at each timer tick."""


def file_time_ns() -> int:
    """Return a time that precedes the stamp of every file that is created later. Freezing the clock does not affect it."""
    return time.clock_gettime_ns(time.CLOCK_REALTIME) - _FILE_CLOCK_LAG_NS


def has_files_from_before(directory: Path, time_ns: int) -> bool:
    """Return whether `directory` has an entry that is older than `time_ns`. A copy is as old as the copying."""
    with suppress(OSError):  # the node reports a directory that it cannot use
        for entry in directory.iterdir():
            with suppress(FileNotFoundError):  # a running node has just deleted it
                if entry.lstat().st_ctime_ns < time_ns:
                    return True
    return False
