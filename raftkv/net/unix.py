"""Unix sockets whose paths may be longer than a socket address, and where an embedded node has its own."""

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

SOCKET_NAME: Final = "socket"
SHARED_FOLDER: Final = ".shared"
"""The folder of `storage.meeting_point` in a data directory."""
_MAX_ADDRESS_BYTES: Final = 100
"""The address of a Unix socket holds little more than this."""


@contextmanager
def unix_address(path: Path) -> Iterator[str]:
    """Yield the address of the socket at `path`. A path that is too long is reached through a link to its folder."""
    if len(os.fsencode(path)) <= _MAX_ADDRESS_BYTES:
        yield str(path)
        return
    with ExitStack() as cleanup:
        if sys.platform == "linux":
            folder = os.open(path.parent, os.O_RDONLY)
            cleanup.callback(os.close, folder)
            link = f"/proc/self/fd/{folder}"
        else:
            import tempfile  # it would slow the start of every client

            private = tempfile.mkdtemp(prefix="raftkv-", dir="/tmp")  # $TMPDIR may itself be too long
            cleanup.callback(os.rmdir, private)
            link = f"{private}/folder"
            os.symlink(path.parent.absolute(), link)
            cleanup.callback(os.unlink, link)
        yield f"{link}/{path.name}"


def connect_unix(path: Path) -> socket.socket:
    """Connect to the socket at `path` without waiting. Raises `OSError` if no process serves it."""
    with ExitStack() as on_error, unix_address(path) as address:
        connection = on_error.enter_context(socket.socket(socket.AF_UNIX))
        connection.setblocking(False)
        connection.connect(address)
        connection.setblocking(True)
        on_error.pop_all()
    return connection


def client_socket_in(data_dir: Path) -> Path:
    """Return the path of the socket at which the embedded node in `data_dir` accepts clients."""
    return data_dir / ".client" / SOCKET_NAME


def connect_client_socket(path: Path) -> socket.socket:
    """Like `connect_unix`. A plain file at `path` holds the path of the socket; see `server.clients.client_socket`.

    A shared node has that socket only while its host was given no port, so it is also reached as its processes reach it.
    """
    try:
        return connect_unix(Path(os.fsdecode(path.read_bytes())) if path.is_file() else path)
    except PermissionError as error:
        raise PermissionError(
            'only the account of the node may use its socket; for other accounts, give the node client="HOST:PORT"'
        ) from error
    except (FileNotFoundError, ConnectionRefusedError, ValueError) as error:
        if path == client_socket_in(data_dir := path.parent.parent):
            with suppress(OSError):
                return connect_unix(data_dir / SHARED_FOLDER / SOCKET_NAME)
        raise ConnectionRefusedError(
            "no node listens there; an embedded node has this socket while it runs, unless it has a client port"
        ) from error
