"""The keys that scripts have read, declared or not, for the clients that cache their results (`router.tracking`).

A node takes them from the recorded calls while it replays a script. Nothing here affects a row or a reply.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Final

from raftkv.kv.command import Command, Kind

ScriptSignature = tuple[bytes, ...]
"""Finds a client's script in an entry. Scripts that share one get each other's invalidations, which is harmless."""

_SIGNATURE_WORDS: Final = 16
_WORD_BYTES: Final = 256


def signature_of(keys_and_arguments: Iterable[bytes]) -> ScriptSignature:
    """Return the signature of a call of a script or a function."""
    return tuple(word[:_WORD_BYTES] for word in islice(keys_and_arguments, _SIGNATURE_WORDS))


def keys_read_by(calls: Sequence[Command]) -> dict[bytes, None]:
    """Return the keys that the reads among `calls` name, in order."""
    return {key: None for call in calls if call.kind is Kind.READ for key in _named_keys(call)}


def _named_keys(read: object) -> Iterator[bytes]:
    """Yield the keys in the fields of `read`. A test compares them with the key specifications of all reads."""
    yield from getattr(read, "keys", ())
    for field in ("key", "other"):
        if (key := getattr(read, field, None)) is not None:
            yield key
    for field in ("command", "combination", "request"):
        if (inner := getattr(read, field, None)) is not None:
            yield from _named_keys(inner)
