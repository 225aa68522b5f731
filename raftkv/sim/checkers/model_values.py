"""Immutable, comparable values of keys, as the model stores them and as replies are converted to them."""

from typing import Any

from msgspec import Struct

from raftkv.kv.replies import Pairs, Reply


class SortedSet(Struct, frozen=True):
    """(member, score) pairs in sorted order."""

    pairs: tuple[tuple[bytes, float], ...]


Elements = frozenset[Any]
"""A hash as a set of (field, value) pairs, or a set as its members."""

Value = bytes | tuple[bytes, ...] | SortedSet | Elements | None
"""A string, a list, a sorted set, a hash or set, or None for a missing key."""


def value_of_reply(reply: Reply) -> Value:
    """Convert the reply to a read into a `Value`.

    An empty collection becomes None. A reply of an unexpected type becomes b"", which no workload stores.
    """
    if isinstance(reply, list):
        return tuple(each for each in reply if isinstance(each, bytes)) or None
    if isinstance(reply, Pairs):
        pairs = [
            (member, score) for member, score in reply.pairs if isinstance(member, bytes) and isinstance(score, float)
        ]
        return SortedSet(tuple(pairs)) if pairs else None
    return reply if isinstance(reply, bytes) or reply is None else b""
