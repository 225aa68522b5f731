"""Pickles that prove to come from a member of the cluster. To read a pickle is to run what is in it, so nothing else is ever read.

Each begins with what it is for, and comes in something sealed: an entry of the journal, or a checkpoint. That carries a code which only
those can compute who know the secret of the cluster.
"""

from __future__ import annotations

import enum
import hashlib
import hmac
import pickle
from typing import Any, Final

from raftkv.errors import Corrupt

_CODE_BYTES: Final = 32


class Kind(enum.IntEnum):
    """What a pickle is for."""

    CALL = 0
    """A call of a method: its name, and arguments if it has any."""
    VERSION = 3
    """The number of the code that is to be used from now on."""
    LEFT = 76
    """What PySyncObj has left in its files: the state without any call, and calls."""
    STATE = 83
    """All of the state."""


def secret_of(password: str | bytes | None) -> bytes | None:
    """What the nodes prove to each other that they know: made slowly, because people choose short passwords."""
    if password is None:
        return None
    text = password if isinstance(password, bytes) else password.encode()
    return hashlib.scrypt(text, salt=b"raftkv.objects.syncobj", n=1 << 14, r=8, p=1, dklen=32)


class Seal:
    """Closes and opens what pickles come in. Without a `secret` the code proves nothing: then all who reach the cluster are believed."""

    def __init__(self, secret: bytes | None) -> None:
        self._key = hmac.digest(secret or b"", b"pickles", "sha256")

    def close(self, data: bytes) -> bytes:
        """`data`, with its proof."""
        return hmac.digest(self._key, data, "sha256") + data

    def open(self, sealed: bytes) -> bytes:
        """The data in `sealed`.

        Raises:
            Corrupt: it does not come from a member.
        """
        code, data = sealed[:_CODE_BYTES], sealed[_CODE_BYTES:]
        if not hmac.compare_digest(code, hmac.digest(self._key, data, "sha256")):
            raise Corrupt("it was not written by a member of the cluster, or by one with another password")
        return data


def marked(kind: Kind, pickled: bytes) -> bytes:
    """`pickled`, behind what it is for."""
    return bytes((kind,)) + pickled


def pickled(value: object, protocol: int | None = None) -> bytes:
    """`value` in bytes, by the usual protocol if none is named. Raises whatever its class does if it cannot be pickled."""
    return pickle.dumps(value, protocol)


def own(pickled: bytes) -> Any:
    """What this process has pickled itself, or another that has proved to be a member, or what is in a file that the program names."""
    return pickle.loads(pickled)  # noqa: S301 - see above
