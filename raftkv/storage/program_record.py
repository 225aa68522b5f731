"""What the processes of a shared node with `restore_if_empty` must remember for as long as any of them runs.

A start with `take_over` fences every other instance. That is right when a program starts, and wrong when its node only
passes to another of its processes. So each process holds a shared lock on one file, and a process that finds no other
holder empties it. The file has one byte once the node has run, followed by the reason if it was fenced.
Without `take_over`, it has another byte if the program found the directory empty.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftkv.errors import StorageError

_HAS_RUN: Final = b"\n"
_BEGAN_EMPTY: Final = b"0"
_MAX_BYTES: Final = 4096


class ProgramRecord:
    """One process's access to the file at `path`. The constructor raises `StorageError`, and the methods `OSError`."""

    def __init__(self, path: Path) -> None:
        import fcntl  # only on POSIX

        try:
            self._file = open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b", buffering=0)  # noqa: SIM115
            with suppress(BlockingIOError):
                fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._file.truncate(0)
            fcntl.flock(self._file, fcntl.LOCK_SH)
        except OSError as error:
            raise StorageError(f"cannot lock {path}: {error}") from error

    def has_run(self) -> bool:
        """Return whether a process of this program has started the node."""
        return bool(self._read())

    def why_fenced(self) -> str:
        """Return why the node was fenced, or an empty string."""
        return self._read().removeprefix(_HAS_RUN).decode(errors="replace")

    def _read(self) -> bytes:
        return os.pread(self._file.fileno(), _MAX_BYTES, 0)

    def record_run(self, why_fenced: str = "") -> None:
        """Record that the node has started, or was fenced. The caller holds the lock of the `MeetingPoint`."""
        os.pwrite(self._file.fileno(), _HAS_RUN + why_fenced.encode(errors="replace"), 0)

    def began_empty(self) -> bool:
        """Return whether `record_empty_start` was called in this program."""
        return self._read() == _BEGAN_EMPTY

    def record_empty_start(self) -> None:
        """Record that a node without `take_over` has found no data. The caller holds the lock of the `MeetingPoint`."""
        os.pwrite(self._file.fileno(), _BEGAN_EMPTY, 0)

    def close(self) -> None:
        """Leave the program."""
        self._file.close()
