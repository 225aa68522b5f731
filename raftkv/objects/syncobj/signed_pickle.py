"""Signed pickles. Unpickling can run arbitrary code, so only data signed by a cluster member is loaded.

Each pickle is prefixed with its `Kind` and stored in a journal entry or a snapshot. These carry an HMAC keyed with the
cluster's secret.
"""

import enum
import hashlib
import hmac
import pickle
from typing import Any, Final

from raftkv.errors import Corrupt

SIGNATURE_BYTES: Final = 32


class Kind(enum.IntEnum):
    """The type tag that precedes a pickle. The values are stored data."""

    CALL = 0
    """A method call: its name and any arguments."""
    VERSION = 3
    """The code version to activate."""
    LEFT = 76
    """The state and calls imported from PySyncObj's files."""
    STATE = 83
    """A snapshot of the whole state."""


def secret_of(password: str | bytes | None) -> bytes | None:
    """Derive the cluster secret with scrypt, because passwords are often short. The salt must never change."""
    if password is None:
        return None
    text = password if isinstance(password, bytes) else password.encode()
    return hashlib.scrypt(text, salt=b"raftkv.objects.syncobj", n=1 << 14, r=8, p=1, dklen=32)


class Signer:
    """Signs and verifies data with HMAC-SHA256. Without a `secret`, every client of the cluster can sign."""

    def __init__(self, secret: bytes | None) -> None:
        self._key = hmac.digest(secret or b"", b"pickles", "sha256")

    def sign(self, data: bytes) -> bytes:
        """Return `data` prefixed with its signature."""
        return hmac.digest(self._key, data, "sha256") + data

    def verify(self, signed: bytes) -> bytes:
        """Verify the signature and return the data.

        Raises:
            Corrupt: The signature is invalid.
        """
        code, data = signed[:SIGNATURE_BYTES], signed[SIGNATURE_BYTES:]
        if not hmac.compare_digest(code, hmac.digest(self._key, data, "sha256")):
            raise Corrupt("invalid signature: it was not written by a member of the cluster with the same password")
        return data

    def verify_snapshot(self, signed: bytes) -> bytes:
        """Like `verify`, for a snapshot."""
        return self.verify(signed)


def marked(kind: Kind, pickled: bytes) -> bytes:
    """Return `pickled` prefixed with `kind`."""
    return bytes((kind,)) + pickled


def pickled(value: object, protocol: int | None = None) -> bytes:
    """Pickle `value`, by default with Python's default protocol. An unpicklable value may raise any exception."""
    return pickle.dumps(value, protocol)


def unpickle(pickled: bytes) -> Any:
    """Unpickle trusted data: from this process, signed by a member, or from a file that the program named."""
    return pickle.loads(pickled)  # noqa: S301 # trusted input only
