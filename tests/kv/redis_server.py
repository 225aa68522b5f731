"""Runs a real redis-server for comparisons: on a private Unix socket, without persistence."""

import shutil
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

import hiredis

from raftkv.kv.replies import NO_ARRAY, OK, Failure, Reply, Simple


class RedisServer:
    """A redis-server process, started with the extra `options`, and one connection to it."""

    def __init__(self, directory: Path, *options: str, program: str | None = None) -> None:
        program = program or shutil.which("redis-server")
        if program is None:
            raise FileNotFoundError("redis-server is not installed")
        # On macOS, pytest's directories are too long for a socket's address.
        self.path = path = Path(tempfile.mkdtemp(prefix="redis-", dir="/tmp"), "socket")
        fixed = f"--port 0 --unixsocket {path} --appendonly no --dir {directory} --save".split()
        self._process = subprocess.Popen([program, *fixed, "", *options], stdout=subprocess.PIPE)
        # Wait until the server logs that it accepts connections.
        for line in self._process.stdout or ():
            if b"ready to accept connections" in line.lower():
                break
        self._path = path
        self._socket = self._connect()
        self._reader = hiredis.Reader(replyError=RuntimeError)

    def _connect(self) -> socket.socket:
        made = socket.socket(socket.AF_UNIX)
        made.settimeout(30)
        made.connect(str(self._path))
        return made

    def connection(self) -> RawConnection:
        """Open another connection, which returns raw reply bytes."""
        return RawConnection(self._connect())

    def ask(self, args: Sequence[bytes]) -> Reply:
        """Send one request, and return its RESP2 reply as a `Reply`."""
        reply, raw = self._ask(args)
        return plain(reply, raw)

    def wire(self, args: Sequence[bytes]) -> bytes:
        """Send one request, and return the raw bytes of its reply."""
        return self._ask(args)[1]

    def _ask(self, args: Sequence[bytes]) -> tuple[object, bytes]:
        self._socket.sendall(b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(arg), arg) for arg in args))
        raw = b""
        while True:
            reply = self._reader.gets()
            if reply is not False:
                return reply, raw
            data = self._socket.recv(1 << 16)
            raw += data
            self._reader.feed(data)

    def close(self) -> None:
        """Stop the server."""
        self._socket.close()
        self._process.kill()
        self._process.wait()
        shutil.rmtree(self.path.parent, ignore_errors=True)
        if self._process.stdout is not None:
            self._process.stdout.close()


class RawConnection:
    """A connection that returns raw reply bytes. Use it as a context manager."""

    def __init__(self, made: socket.socket) -> None:
        self._socket = made

    def __enter__(self) -> RawConnection:
        return self

    def __exit__(self, *error: object) -> None:
        self._socket.close()

    def ask(self, *requests: Sequence[bytes]) -> bytes:
        """Send `requests` as one pipeline, and return the bytes of all replies."""
        self._socket.sendall(
            b"".join(
                b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(arg), arg) for arg in args)
                for args in requests
            )
        )
        reader = hiredis.Reader(replyError=RuntimeError)
        raw = b""
        for _ in requests:
            while reader.gets() is False:
                data = self._socket.recv(1 << 16)
                if not data:
                    return raw
                raw += data
                reader.feed(data)
        return raw


def plain(reply: object, raw: bytes) -> Reply:
    """Convert a hiredis result to a `Reply`. `raw` distinguishes simple from bulk strings, and the two kinds of nil."""
    if isinstance(reply, RuntimeError):
        code, _, message = raw[1:].split(b"\r\n")[0].decode("utf-8", "surrogateescape").partition(" ")
        return Failure(code, message)
    if raw.startswith(b"+") and isinstance(reply, bytes):
        return OK if reply == b"OK" else Simple(reply.decode())
    if raw.startswith(b"*-1"):
        return NO_ARRAY
    if isinstance(reply, list):
        return [plain(item, b"") for item in reply]
    if reply is None or isinstance(reply, int | bytes):
        return reply
    raise TypeError(f"Redis answered {reply!r}")
