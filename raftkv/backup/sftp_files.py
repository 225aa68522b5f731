"""Reads and writes SFTP files sequentially, with a bounded number of requests in flight.

paramiko's own files cannot do this safely. Their prefetching buffers without a limit, their pipelining drops the errors
of the last writes, and they cannot be created with a mode. `_Request` therefore uses the private methods of
`SFTPClient` that those files use.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from typing import Any, Final, Self

from paramiko import Message, SFTPAttributes, SFTPClient, SFTPError, SSHException, sftp

BLOCK_BYTES: Final = 32 << 10
"""The largest read or write that every server accepts."""
MAX_IN_FLIGHT: Final = 64
"""As in OpenSSH's sftp. These blocks fill the usual SSH window of 2 MiB."""


class _Request:
    """A request that has been sent. Replies may arrive in any order."""

    def __init__(self, client: SFTPClient, command: int, *arguments: object) -> None:
        self._client: Any = client
        self._reply: tuple[int, Message] | None = None
        self._client._async_request(self, command, *arguments)

    def _async_response(self, kind: int, message: Message, number: int) -> None:
        """paramiko calls this with the reply."""
        self._reply = kind, message

    def wait(self, expected: int = sftp.CMD_STATUS) -> Message:
        """Return the reply. Raises `OSError` if the request failed, and `EOFError` at the end of the file."""
        while self._reply is None:
            self._client._read_response()
        kind, message = self._reply
        if kind == sftp.CMD_STATUS:
            self._client._convert_status(message)
        if kind != expected:
            raise SFTPError(f"the server sent a reply of type {kind} instead of {expected}")
        return message


class SftpWriter:
    """Creates a file with the permissions `mode`. A failed write raises in a later `write`, or in `close`."""

    def __init__(self, client: SFTPClient, path: str, mode: int) -> None:
        attributes = SFTPAttributes()
        attributes.st_mode = mode
        flags = sftp.SFTP_FLAG_WRITE | sftp.SFTP_FLAG_CREATE | sftp.SFTP_FLAG_TRUNC
        self._client = client
        self._handle = _Request(client, sftp.CMD_OPEN, path, flags, attributes).wait(sftp.CMD_HANDLE).get_binary()
        self._in_flight: deque[_Request] = deque()
        self._offset = 0
        self._closed = False

    def write(self, data: bytes) -> int:
        """Append `data`, and return its length."""
        for start in range(0, len(data), BLOCK_BYTES):
            if len(self._in_flight) == MAX_IN_FLIGHT:
                self._in_flight.popleft().wait()
            block = data[start : start + BLOCK_BYTES]
            request = _Request(self._client, sftp.CMD_WRITE, self._handle, sftp.int64(self._offset), block)
            self._in_flight.append(request)
            self._offset += len(block)
        return len(data)

    def close(self) -> None:
        """Wait for all writes, and close the file."""
        if self._closed:
            return
        self._closed = True
        try:
            while self._in_flight:
                self._in_flight.popleft().wait()
        finally:
            closing = _Request(self._client, sftp.CMD_CLOSE, self._handle)
        closing.wait()


class SftpReader:
    """Reads a file, as a context manager. It reads further ahead with each full block, so small files stay cheap."""

    def __init__(self, client: SFTPClient, path: str) -> None:
        opening = _Request(client, sftp.CMD_OPEN, path, sftp.SFTP_FLAG_READ, SFTPAttributes())
        self._client = client
        self._handle = opening.wait(sftp.CMD_HANDLE).get_binary()
        self._in_flight: deque[tuple[int, int, _Request]] = deque()
        self._read_ahead = 1
        self._next_offset = 0
        self._buffer = bytearray()
        self._at_end = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError, EOFError, SSHException):  # what has been read stays valid
            _Request(self._client, sftp.CMD_CLOSE, self._handle).wait()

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

    def _request(self, offset: int, size: int) -> tuple[int, int, _Request]:
        return offset, size, _Request(self._client, sftp.CMD_READ, self._handle, sftp.int64(offset), size)
