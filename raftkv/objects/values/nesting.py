"""Limits how deeply a value is nested.

Decoding recurses, so without a limit a writer could store what a reader with a deeper stack cannot read. Only writes
are checked: a deeper value that is stored already stays as readable as it was.
"""

from collections.abc import Iterable
from itertools import chain
from typing import Final

from raftkv.objects.values.refusals import Unstorable
from raftkv.objects.values.value_parts import DICTS, SCALARS, contents

MAX_DEPTH: Final = 100
"""The most containers and records within one another."""

_CONTAINERS: Final[tuple[type, ...]] = (*DICTS, list, tuple, set, frozenset)
_SQUARE: Final = bytes.maketrans(b"{}", b"[]")
_OTHER_BYTES: Final = bytes(byte for byte in range(256) if byte not in b'[]{}"')


def check_depth(value: object) -> None:
    """Raise `Unstorable` if `value` is nested more deeply than `MAX_DEPTH`."""
    level = [value]
    for _ in range(MAX_DEPTH):
        level = [part for outer in level for part in _parts(outer) if type(part) not in SCALARS]
        if not level:
            return
    if any(isinstance(each, _CONTAINERS) or contents(each) for each in level):
        raise too_deep()


def check_json_depth(value: object, stored: bytes) -> None:
    """Like `check_depth`, but quicker: a value is at most as deep as the brackets of its JSON, `stored`."""
    if len(stored) <= 2 * MAX_DEPTH:
        return
    signs = stored.replace(b"\\\\", b"").replace(b'\\"', b"").translate(_SQUARE, _OTHER_BYTES).replace(b'""', b"")
    brackets = b"".join(signs.split(b'"')[::2])
    for _ in range(MAX_DEPTH):
        brackets = brackets.replace(b"[]", b"")  # the innermost level
        if not brackets:
            return
    check_depth(value)


def too_deep() -> Unstorable:
    """Return the refusal of a value beyond the limit."""
    return Unstorable(f"contains itself, or is nested more than {MAX_DEPTH} levels deep", "store its parts separately")


def _parts(value: object) -> Iterable[object]:
    return chain(value, value.values()) if isinstance(value, DICTS) else contents(value)
