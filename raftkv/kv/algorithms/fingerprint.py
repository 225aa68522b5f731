"""The fingerprint of a read's reply, which clients and RAFTKV.EXPECT both compute. It is a machine rule.

It depends neither on the protocol version nor on the order in which a hash or a set is stored.
"""

from hashlib import sha256
from itertools import chain
from typing import Any, Final

READ_CONFLICT: Final = "READCONFLICT"
"""The error code for a read whose reply has changed."""


def fingerprint(reply: Any, *, is_set: bool = False) -> bytes:
    """Return the SHA-256, in hexadecimal, of the values in `reply`: each as ``length:value``, and nil as ``-``."""
    if isinstance(reply, dict):
        values = [*chain.from_iterable(sorted(reply.items()))]
    elif isinstance(reply, list):
        values = sorted(reply) if is_set else reply
    else:
        values = [reply]
    digest = sha256()
    for value in values:
        if value is None:
            digest.update(b"-")
        else:
            data = b"%d" % value if isinstance(value, int) else value
            digest.update(b"%d:%b" % (len(data), data))
    return digest.hexdigest().encode()
