"""Renews certificates in place. Each keeps its key, its subject and its hosts, so that only one file changes."""

from __future__ import annotations

import os
import stat
import tempfile
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from raftkv.errors import InvalidSettings
from raftkv.text.files import read_text
from raftkv.tls.authority import load_authority, renewed


def renew_files(directory: Path, files: Sequence[Path], days: int) -> dict[Path, datetime]:
    """Renew `files` with the CA in `directory`, and return when each now expires.

    Without `files`, renew what that CA has issued in `directory` and in its nodes' subdirectories.

    Raises:
        InvalidSettings: the CA is unusable, or has not issued one of `files`. Nothing was written.
        OSError: writing failed.
    """
    authority = load_authority(directory)
    found = {}
    for path in files or sorted([*directory.glob("*.crt"), *directory.glob("*/node.crt")]):
        if (renewal := renewed(authority, read_text(path, what="the certificate"), days)) is not None:
            found[path] = renewal
        elif files:
            raise InvalidSettings(f"{path} is not a certificate that the CA in {directory} issued to a node or client")
    if not found:
        raise InvalidSettings(f"{directory} holds no certificate that its CA has issued; name the files to renew")
    for path, (data, _) in found.items():
        _replace(path.resolve(), data)
    return {path: expires for path, (_, expires) in found.items()}


def _replace(path: Path, data: bytes) -> None:
    """Replace a file atomically, because a running node may be reading it. It keeps its mode, and its owner under root."""
    old = path.stat()
    with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
        new = Path(scratch, path.name)
        with new.open("wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        new.chmod(stat.S_IMODE(old.st_mode))
        if os.name == "posix" and os.geteuid() == 0:
            os.chown(new, old.st_uid, old.st_gid)
        new.replace(path)
