"""A counter in shared memory, from which the processes of a shared node see that its state has changed.

The file holds two 64-bit numbers in the machine's byte order: the counter, and the identity of the socket whose host
keeps it up to date. The file is never replaced or shortened, and means nothing once its host has gone.
"""

import mmap
import os
import threading
from pathlib import Path
from typing import Final, Self

_BYTES: Final = 16


class ChangeCounter:
    """One process's view of the counter.

    `numbers[0]` changes before any client hears of a change of the state. It is positive while answers may be reused.
    """

    def __init__(self, descriptor: int, access: int) -> None:
        self.numbers = memoryview(mmap.mmap(descriptor, _BYTES, access=access)).cast("q")
        self._advancing = threading.Lock()

    @classmethod
    def create(cls, path: Path, socket_identity: int) -> Self:
        """Take over the counter, as the host. Raises `OSError` if the file cannot be written or mapped."""
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            if os.fstat(descriptor).st_size < _BYTES:
                os.write(descriptor, bytes(_BYTES))  # a sparse file on a full disk would end the process with SIGBUS
            counter = cls(descriptor, mmap.ACCESS_WRITE)
        finally:
            os.close(descriptor)
        counter.advance(reusable=False)
        counter.numbers[1] = socket_identity
        return counter

    @classmethod
    def open(cls, path: Path, socket_identity: int) -> Self | None:
        """Return the counter for reading, or None unless the host of the socket keeps it."""
        try:
            with path.open("rb") as file:
                counter = cls(file.fileno(), mmap.ACCESS_READ)
        except OSError, ValueError:  # ValueError: the file is too short
            return None
        return counter if counter.numbers[1] == socket_identity else None

    def advance(self, reusable: bool) -> None:
        """Report a change, and whether answers may be reused until the next one."""
        with self._advancing:
            count = abs(self.numbers[0]) % (1 << 62) + 1
            self.numbers[0] = count if reusable else -count
