"""The lock and the socket through which processes share one node. They live in the data directory's `.shared` folder.

Whoever holds the lock runs the node and listens on the socket. The folder is private to its owner, so only processes
that could read the data anyway can connect. The operating system releases the lock when its process ends.
"""

import os
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.errors import DirectoryInUse, StorageError
from raftkv.net.unix import SHARED_FOLDER, SOCKET_NAME, connect_unix, unix_address
from raftkv.storage.change_counter import ChangeCounter
from raftkv.storage.disk import DirectoryLock, OsDisk
from raftkv.storage.program_record import ProgramRecord

_LOCK: Final = "LOCK"
_COUNTER: Final = "changes"
_PROGRAM: Final = "program"
_BACKLOG: Final = 1024

_no_fork = threading.RLock()
"""Held while a lock is taken. A child that inherited it unnoticed would keep it after the parent's death."""


def _replace_lock() -> None:
    global _no_fork
    _no_fork = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=lambda: _no_fork.acquire(),
        after_in_parent=lambda: _no_fork.release(),
        after_in_child=_replace_lock,
    )


class MeetingPoint:
    """One process's access to the `.shared` folder of `data_dir`, which is created if necessary.

    Raises:
        StorageError: the folder cannot be created.
    """

    def __init__(self, data_dir: Path) -> None:
        self._disk = OsDisk(OsDisk(data_dir.absolute()).root / SHARED_FOLDER)
        self._listener: socket.socket | None = None

    @property
    def is_deleted(self) -> bool:
        """Whether the folder is gone, so that no process can connect or take over."""
        return not os.path.exists(self._disk.root)

    def join_program(self) -> ProgramRecord:
        """Count this process as part of the program, until it closes the result. Raises `StorageError`."""
        return ProgramRecord(self._disk.root / _PROGRAM)

    def try_lock(self) -> DirectoryLock | None:
        """Take the lock, or return None if another holder has it. Raises `StorageError` if the disk fails."""
        with _no_fork, suppress(DirectoryInUse):
            return self._disk.lock(_LOCK)
        return None

    @contextmanager
    def listening(self) -> Iterator[tuple[socket.socket, ChangeCounter | None]]:
        """Listen on the socket, replacing one that a killed process left. The caller must hold the lock.

        It also gets the counter of changes, which it must advance, unless the file system cannot provide one.

        Raises:
            StorageError: the file system does not support sockets.
        """
        path = self._disk.root / SOCKET_NAME
        with socket.socket(socket.AF_UNIX) as listener:
            self._listener = listener
            try:
                path.unlink(missing_ok=True)
                with unix_address(path) as address:
                    listener.bind(address)
                counter = None
                with suppress(OSError):
                    counter = ChangeCounter.create(self._disk.root / _COUNTER, self.socket_identity())
                listener.listen(_BACKLOG)
            except OSError as error:
                raise StorageError(
                    f"shared=True needs a Unix socket, which cannot be made at {path}: {error}"
                ) from error
            try:
                yield listener, counter
            finally:
                with suppress(OSError):
                    path.unlink()

    def connect(self) -> socket.socket:
        """Connect to the node without waiting. Raises `OSError` if no process serves it."""
        return connect_unix(self._disk.root / SOCKET_NAME)

    def socket_identity(self) -> int:
        """Return a number that differs for each host. Raises `OSError` if there is no socket."""
        status = (self._disk.root / SOCKET_NAME).stat()
        return hash((status.st_ino, status.st_ctime_ns))

    def counter(self, socket_identity: int) -> ChangeCounter | None:
        """Return the counter of changes for reading, or None if the host of that socket does not keep it."""
        return ChangeCounter.open(self._disk.root / _COUNTER, socket_identity)

    def descriptors(self) -> list[int]:
        """Return the descriptors that a forked child must release."""
        listener = -1 if self._listener is None else self._listener.fileno()
        return [*self._disk.lock_descriptors(), *([listener] if listener >= 0 else [])]


def socket_path(data_dir: Path) -> Path:
    """Return the path of the socket of the shared node in `data_dir`."""
    return data_dir.absolute() / SHARED_FOLDER / SOCKET_NAME


def has_socket(data_dir: Path) -> bool:
    """Return whether the `socket_path` exists."""
    return os.path.exists(socket_path(data_dir))
