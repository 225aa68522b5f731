"""Replaces a user's file atomically. A node's own files go through `raftkv.storage.disk` instead."""

import os
import secrets
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

_BUFFER_BYTES: Final = 1 << 16


@contextmanager
def replacing(
    path: Path, *, mode: int | None = None, keep_owner: bool = False, sync: bool = True
) -> Iterator[IO[bytes]]:
    """Open a file that takes the place of `path` once the block has succeeded. A failure leaves nothing behind.

    Args:
        path: the file, or a symbolic link to it. A device or pipe is written directly.
        mode: the permissions; by default those of the replaced file, or what the umask gives a new one.
        keep_owner: whether root gives the file to the owner of the replaced one.
        sync: whether the contents reach the disk before they get their name.
    """
    if path.exists() and not path.is_file():
        with path.open("wb") as device:
            yield device
        return
    path = path.resolve()
    if mode is None and path.exists():
        mode = stat.S_IMODE(path.stat().st_mode)
    partial = path.with_name(f".raftkv-{secrets.token_hex(8)}")
    initial_mode = 0o666 if mode is None else 0o600
    file = open(partial, "xb", _BUFFER_BYTES, opener=lambda name, flags: os.open(name, flags, initial_mode))  # noqa: SIM115
    try:
        with file:
            yield file
            if sync:
                file.flush()
                os.fsync(file.fileno())
        if mode is not None:
            partial.chmod(mode)
        if keep_owner and os.name == "posix" and os.geteuid() == 0:
            old = path.stat()
            os.chown(partial, old.st_uid, old.st_gid)
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
