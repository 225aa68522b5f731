"""Renews certificates in place. Each keeps its key, its subject and its hosts, so that only one file changes."""

from collections.abc import Sequence
from pathlib import Path

from raftkv.errors import InvalidSettings
from raftkv.support.dates import datetime
from raftkv.support.text.files import read_text
from raftkv.support.text.replacing import replacing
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
        with replacing(path, keep_owner=True) as file:  # a running node may be reading it
            file.write(data)
    return {path: expires for path, (_, expires) in found.items()}
