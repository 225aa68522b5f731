"""Removes passwords from a request before it is shown in MONITOR, the slow log, an audit event or a history."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

REDACTED: Final = b"(redacted)"

_WRAPPERS: Final = (b"raftkv.once", b"raftkv.exec", b"raftkv.task.complete", b"command")
_KEPT: Final = {b"auth": 1, b"migrate": 1, b"acl setuser": 3, b"acl dryrun": 4, b"config set": 3, b"sentinel set": 3}
"""For the commands that may carry a password, how many leading words are kept."""
_SUBCOMMANDS: Final = (b"acl", b"config", b"sentinel")
_NAME_BYTES: Final = 32


def redacted(request: Sequence[bytes]) -> list[bytes]:
    """Return `request` with every argument that may be a password replaced, even if the request is malformed."""
    shown = list(request)
    words = [argument[:_NAME_BYTES].lower() for argument in request]
    if words[:1] == [b"hello"]:
        begin = words.index(b"auth") + 1 if b"auth" in words else len(words)
        end = begin + 2 if words[begin + 2 : begin + 3] == [b"setname"] and len(words) == begin + 4 else len(words)
        shown[begin:end] = [REDACTED] * (end - begin)
        return shown
    for start in range(len(words) if words and words[0] in _WRAPPERS else min(len(words), 1)):
        name = b" ".join(words[start : start + 2]) if words[start] in _SUBCOMMANDS else words[start]
        if name == b"config set" and not any(b"pass" in word or b"auth" in word for word in words[start + 2 :]):
            break
        if name in _KEPT:
            begin = start + _KEPT[name]
            shown[begin:] = [REDACTED] * (len(shown) - begin)
            break
    return shown
