"""Checks that a path means no more than was written. Normalising a path drops parts that can change its meaning."""

import errno
from typing import Any

from raftkv.fs.paths import path_error, path_in, split_url


def check_operand(fs: Any, text: str, *, removes: bool) -> None:
    """Raise `OSError` for a spelling that `cp`, `mv` and `rm` refuse, because its normal form is another file.

    Args:
        removes: Whether the operation removes the path. The root must then be written as ``/``.
    """
    written = path_in(text)
    names = written.split("/")
    if removes and (not written or written.rstrip("/").rpartition("/")[2] in (".", "..")):
        raise path_error(
            errno.EINVAL, text.rpartition("@")[2] or "''", "Name the directory itself, or write / for the root"
        )
    for position, name in enumerate(names):
        if name == ".." and not fs.isdir(above := split_url("/".join(names[:position]))[1]):
            raise path_error(errno.ENOTDIR if fs.exists(above) else errno.ENOENT, above)
    if len(names) > 1 and names[-1] in ("", ".") and fs.isfile(normal := split_url(written)[1]):
        raise path_error(errno.ENOTDIR, normal)


def check_target(fs: Any, text: str) -> None:
    """Raise `OSError` if writing to `text` would replace a file that only its normal form names."""
    names = path_in(text).split("/")
    if (".." in names or names[-1] in ("", ".")) and fs.isfile(text):
        check_operand(fs, text, removes=False)
