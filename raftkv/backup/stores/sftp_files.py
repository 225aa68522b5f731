"""Reads and writes SFTP files sequentially, with a bounded number of requests in flight.

paramiko's own files cannot do this safely. Their prefetching buffers without a limit, their pipelining drops the errors
of the last writes, and they cannot be created with a mode.
"""

from collections import deque
from contextlib import suppress
from typing import Final, Self

from paramiko import SFTPAttributes, SSHException, sftp

from raftkv.backup.stores.sftp_requests import FSYNC, Request, Session, Unsupported

BLOCK_BYTES: Final = 32 << 10
"""The largest read or write that every server accepts."""
MAX_IN_FLIGHT: Final = 64
"""As in OpenSSH's sftp. These blocks fill the usual SSH window of 2 MiB."""
SYNC_BYTES: Final = 64 << 20
"""A file is synced after so many bytes, so that its last sync does not look like a stall."""


class SftpWriter:
    """Creates a file with the permissions `mode`, as a context manager. A failed write raises later, at last on exit."""

    def __init__(self, client: Session, path: str, mode: int) -> None:
        attributes = SFTPAttributes()
        attributes.st_mode = mode
        flags = sftp.SFTP_FLAG_WRITE | sftp.SFTP_FLAG_CREATE | sftp.SFTP_FLAG_TRUNC
        self._client = client
        self._handle = Request(client, sftp.CMD_OPEN, path, flags, attributes).wait(sftp.CMD_HANDLE).get_binary()
        self._in_flight: deque[Request] = deque()
        self._offset = 0
        self._synced_offset = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is not None:
            close_quietly(self._client, self._handle)
            return
        try:
            self._sync()
        except Exception:
            close_quietly(self._client, self._handle)
            raise
        Request(self._client, sftp.CMD_CLOSE, self._handle).wait()

    def write(self, data: bytes) -> int:
        """Append `data`, and return its length."""
        for start in range(0, len(data), BLOCK_BYTES):
            if len(self._in_flight) == MAX_IN_FLIGHT:
                self._in_flight.popleft().wait()
            block = data[start : start + BLOCK_BYTES]
            request = Request(self._client, sftp.CMD_WRITE, self._handle, sftp.int64(self._offset), block)
            self._in_flight.append(request)
            self._offset += len(block)
            if self._offset - self._synced_offset >= SYNC_BYTES:
                self._sync()
        return len(data)

    def _sync(self) -> None:
        while self._in_flight:
            self._in_flight.popleft().wait()
        if self._client.offers_fsync:
            with suppress(Unsupported, PermissionError):  # its file system or its configuration may rule it out
                Request(self._client, sftp.CMD_EXTENDED, FSYNC, self._handle).wait()
        self._synced_offset = self._offset


def close_quietly(client: Session, handle: bytes) -> None:
    """Close a handle whose outcome is settled: what was read stays valid, and a failed write has its own error."""
    with suppress(OSError, EOFError, SSHException):
        Request(client, sftp.CMD_CLOSE, handle).wait()


class SftpReader:
    """Reads a file, as a context manager. It reads further ahead with each full block, so small files stay cheap."""

    def __init__(self, client: Session, path: str) -> None:
        opening = Request(client, sftp.CMD_OPEN, path, sftp.SFTP_FLAG_READ, SFTPAttributes())
        self._client = client
        self._handle = opening.wait(sftp.CMD_HANDLE).get_binary()
        self._in_flight: deque[tuple[int, int, Request]] = deque()
        self._read_ahead = 1
        self._next_offset = 0
        self._buffer = bytearray()
        self._at_end = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        close_quietly(self._client, self._handle)

    def read(self, size: int) -> bytes:
        """Return the next `size` bytes, or fewer at the end of the file."""
        while len(self._buffer) < size and not self._at_end:
            self._receive_block()
        data = bytes(memoryview(self._buffer)[:size])
        del self._buffer[:size]
        return data

    def _receive_block(self) -> None:
        while len(self._in_flight) < self._read_ahead:
            self._in_flight.append(self._request(self._next_offset, BLOCK_BYTES))
            self._next_offset += BLOCK_BYTES
        offset, size, request = self._in_flight.popleft()
        try:
            block = request.wait(sftp.CMD_DATA).get_binary()
        except EOFError:
            block = b""
        self._buffer += block
        if not block:
            self._at_end = True
        elif len(block) < size:  # a server may send less before the end too
            self._in_flight.appendleft(self._request(offset + len(block), size - len(block)))
        else:
            self._read_ahead = min(2 * self._read_ahead, MAX_IN_FLIGHT)

    def _request(self, offset: int, size: int) -> tuple[int, int, Request]:
        return offset, size, Request(self._client, sftp.CMD_READ, self._handle, sftp.int64(offset), size)
