"""Makes single SFTP requests, several of which may be in flight, from any number of threads.

paramiko raises `EOFError` both at the end of a file or listing and for a lost connection. Here it means only the first.
This needs the private methods of `SFTPClient` that paramiko's own files use.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from paramiko import Channel, Message, SFTPClient, SFTPError, sftp

from raftkv.backup.stores import transfers

FSYNC: Final = b"fsync@openssh.com"

_BY_HANDLE: Final = (sftp.CMD_READ, sftp.CMD_WRITE, sftp.CMD_READDIR, sftp.CMD_CLOSE, sftp.CMD_EXTENDED)


class Unsupported(OSError):
    """The server does not implement the request."""


class Session(SFTPClient):  # type: ignore[misc]
    """An SFTP session that knows whether the server offers fsync. It ends when a request stalls.

    Use it only through `Request`. paramiko's own methods would take the replies of other threads.
    """

    offers_fsync = False
    on_progress: transfers.OnProgress

    def __init__(self, channel: Channel) -> None:
        self._sending = threading.Lock()
        self._received = threading.Condition()
        self._has_reader = False
        super().__init__(channel)

    def receive_until(self, is_answered: Callable[[], bool]) -> None:
        """Wait for a reply. One of the waiting threads at a time reads for all of them."""
        while True:
            with self._received:
                self._received.wait_for(lambda: is_answered() or not self._has_reader)
                if is_answered():
                    return
                self._has_reader = True
            try:
                self._read_response()
            finally:
                with self._received:
                    self._has_reader = False
                    self._received.notify_all()

    def _read_packet(self) -> tuple[int, bytes]:
        with self._connection_errors():
            kind, data = super()._read_packet()
        if kind == sftp.CMD_VERSION:  # paramiko ignores its list of extensions
            self.offers_fsync = FSYNC in data
        return kind, data

    def _send_packet(self, kind: int, packet: Message) -> None:
        with self._sending, self._connection_errors():
            super()._send_packet(kind, packet)

    @contextmanager
    def _connection_errors(self) -> Iterator[None]:
        try:
            yield
        except EOFError:
            raise ConnectionError("the connection to the server was lost, or made no progress") from None
        except TimeoutError:
            self.get_channel().get_transport().close()  # the stream may have stopped within a packet
            raise transfers.stalled(transfers.STALL_S) from None


class Request:
    """A request that has been sent. Replies may arrive in any order."""

    def __init__(self, client: Session, command: int, *arguments: object) -> None:
        self._client = client
        self._command = command
        self._reply: tuple[int, Message] | None = None
        client._async_request(self, command, *arguments)

    def _async_response(self, kind: int, message: Message, number: int) -> None:
        """paramiko calls this with the reply."""
        self._reply = kind, message

    def wait(self, expected: int = sftp.CMD_STATUS) -> Message:
        """Return the reply. Raises `OSError` if the request failed, and `EOFError` at the end of a file or listing."""
        while self._reply is None:
            self._client.receive_until(lambda: self._reply is not None)
        kind, message = self._reply
        if kind == sftp.CMD_STATUS:
            self._check_status(message.get_int(), message.get_binary().decode(errors="replace"))
        if kind != expected:
            raise SFTPError(f"the server sent a reply of type {kind} instead of {expected}")
        self._client.on_progress()
        return message

    def _check_status(self, code: int, text: str) -> None:
        match code:
            case sftp.SFTP_OK:
                return
            case sftp.SFTP_EOF:
                raise EOFError(text)
            case sftp.SFTP_NO_SUCH_FILE if self._command not in _BY_HANDLE:  # what has been opened is not missing
                raise FileNotFoundError(text)
            case sftp.SFTP_PERMISSION_DENIED:
                raise PermissionError(text)
            case sftp.SFTP_OP_UNSUPPORTED | sftp.SFTP_BAD_MESSAGE:  # OpenSSH's codes for ENOSYS and EINVAL
                raise Unsupported(text)
        raise OSError(f"{text} (SFTP status {code})".lstrip())
