"""A client's blocking TLS sockets."""

import errno
import os
import socket
import ssl
from typing import Any

from raftkv.tls.contexts import TlsConnectionError, explain


class TlsSocket(ssl.SSLSocket):
    """A TLS socket that raises the errors of a plain one, and that another thread may shut down."""

    def send(self, data: Any, flags: int = 0) -> int:
        try:
            return super().send(data, flags)
        except (ssl.SSLError, ValueError) as error:
            raise _as_socket_error(error) from error

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            return super().recv(buflen, flags)
        except (ssl.SSLError, ValueError) as error:
            raise _as_socket_error(error) from error

    def shutdown(self, how: int) -> None:
        socket.socket.shutdown(self, how)  # `SSLSocket` would let a concurrent `send` continue without encryption


def _as_socket_error(error: ssl.SSLError | ValueError) -> OSError:
    if isinstance(error, ssl.SSLWantReadError | ssl.SSLWantWriteError):
        return BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
    if isinstance(error, ssl.SSLError):
        return TlsConnectionError(f"TLS: {explain(error)}")
    return ConnectionError("the socket is closed")
