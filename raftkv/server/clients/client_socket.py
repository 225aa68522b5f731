"""The Unix socket at which an embedded node without a client port accepts clients.

Its folder is private to the node's account, so only a process that could read the data anyway can connect. On a file
system without sockets, the socket is in a private temporary folder, and a file with its path takes its place.

A node locks a temporary folder before its socket gets its name. So a socket in an unlocked one was left by a killed
process, and the next node that needs such a folder removes it.
"""

import errno
import os
import secrets
import socket
import stat
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.errors import StorageError
from raftkv.net.unix import SOCKET_NAME, client_socket_in, unix_address
from raftkv.storage.disk import temp_directory

if sys.platform != "win32":
    import fcntl

_PRIVATE: Final = 0o700
_TEMPORARY: Final = "raftkv-" + "[0-9a-f]" * 16


def temporary_socket_path() -> Path:
    """Return a new path for a socket in a temporary folder, which does not exist yet."""
    return Path(temp_directory(), f"raftkv-{secrets.token_hex(8)}", SOCKET_NAME)


@contextmanager
def bound_socket(path: Path) -> Iterator[socket.socket]:
    """Yield a socket that clients reach at `path`, and remove it and its folder afterwards.

    It replaces what a killed node has left, so the caller must have locked the data directory.

    Raises:
        StorageError: no socket can be made.
    """
    with ExitStack() as stack:
        try:
            try:
                listener = stack.enter_context(_bound(path))
            except OSError:
                if path != client_socket_in(path.parent.parent):  # it is in a temporary folder already
                    raise
                elsewhere = temporary_socket_path()
                listener = stack.enter_context(_bound(elsewhere))
                path.parent.mkdir(_PRIVATE, exist_ok=True)
                path.unlink(missing_ok=True)
                path.write_bytes(os.fsencode(elsewhere))
                stack.callback(_remove, path, path.stat())
        except OSError as error:
            is_left_over = isinstance(error, PermissionError) and os.path.lexists(path.parent)
            advice = f"Delete {path.parent} if another account has left it. Or give" if is_left_over else "Give"
            raise StorageError(
                f"the node cannot make its socket {path}: {error}. {advice} client=None to open no socket, or "
                'client="HOST:PORT" to open a port'
            ) from error
        yield listener


@contextmanager
def _bound(path: Path) -> Iterator[socket.socket]:
    _make_private(path.parent)
    # An event loop deletes the path that a socket was bound to, which may have come to mean another file.
    first = path.with_name("new")
    first.unlink(missing_ok=True)
    with socket.socket(socket.AF_UNIX) as listener, _claimed(path.parent):
        with unix_address(first) as address:
            listener.bind(address)
        made = first.replace(path).stat()
        try:
            yield listener
        finally:
            _remove(path, made)


@contextmanager
def _claimed(folder: Path) -> Iterator[None]:
    """If `folder` is temporary, keep other nodes from removing it, and remove the abandoned ones beside it."""
    with ExitStack() as stack:
        if folder.match(_TEMPORARY):
            with suppress(OSError):  # the file system has no locks, so no folder is removed either
                stack.enter_context(_locked(folder, fcntl.LOCK_SH))
                for other in folder.parent.glob(_TEMPORARY):
                    _remove_if_abandoned(other)
        yield


def _remove_if_abandoned(folder: Path) -> None:
    with suppress(OSError):
        found = (folder / SOCKET_NAME).lstat()
        if stat.S_ISSOCK(found.st_mode) and folder.lstat().st_uid == os.geteuid():
            with _locked(folder, fcntl.LOCK_EX | fcntl.LOCK_NB):
                _remove(folder / SOCKET_NAME, found)


@contextmanager
def _locked(folder: Path, operation: int) -> Iterator[None]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, operation)
        yield
    finally:
        os.close(descriptor)


def _make_private(folder: Path) -> None:
    folder.mkdir(_PRIVATE, exist_ok=True)
    found = folder.lstat()
    if stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid():
        folder.chmod(_PRIVATE)
        if not folder.stat().st_mode & ~_PRIVATE & 0o777:
            return
    raise PermissionError(errno.EPERM, "its folder is not private to this account")


def _remove(path: Path, made: os.stat_result) -> None:
    with suppress(OSError):
        if os.path.samestat(path.stat(), made):  # the directory may have been deleted, and belong to another node now
            path.unlink()
            path.parent.rmdir()
