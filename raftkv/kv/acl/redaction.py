"""Removes passwords from a request before it is shown in MONITOR, the slow log, an audit event or a history.

A malformed request can have a password anywhere, so a command that may carry one keeps only the words that are
recognized as harmless.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.kv.commands.table import find_spec

REDACTED: Final = b"(redacted)"

_TRANSACTIONS: Final = (b"raftkv.exec", b"raftkv.import")
_WRAPPERS: Final = (b"raftkv.once", *_TRANSACTIONS, b"raftkv.task.complete", b"command")
_MAY_HAVE_PASSWORD: Final = (b"auth", b"migrate", b"acl", b"config", b"sentinel")
_NAME_BYTES: Final = 32
_PASSWORD_RULE: Final = re.compile(rb"[<>]|^[#!][0-9a-fA-F]{32}")
_BRACKETED: Final = re.compile(rb"<[^<>]*>")
_SECRET_PARAMETER: Final = re.compile(rb"pas|auth|requ(?!est)")
_PARAMETER: Final = re.compile(rb"[a-z-]+")
_PLAIN_VALUE: Final = re.compile(rb"(-?\d+[kmg]?b?|yes|no)?")


def has_password_rule(argument: bytes) -> bool:
    """Return whether `argument`, which should be a user's name, looks like a rule with a password or its hash.

    A pair of brackets, as in ``ann<ann@example.org>``, is no such rule.
    """
    return _PASSWORD_RULE.search(_BRACKETED.sub(b"", argument)) is not None


def redacted(request: Sequence[bytes]) -> list[bytes]:
    """Return `request` with every argument that may be a password replaced, even if the request is malformed."""
    shown = list(request)
    words = [argument[:_NAME_BYTES].lower() for argument in request]
    if words[:1] == [b"hello"] and words[-5:-4] == [b"auth"] and words[-2] == b"setname":
        return [*redacted(request[:-2]), *request[-2:]]
    wrapped = set(_wrapped_commands(words))
    for start in range(len(words) if words and words[0] in _WRAPPERS else min(len(words), 1)):
        is_unknown = start in wrapped and find_spec(words[start]) is None  # perhaps a misspelled AUTH
        is_hello = words[start] == b"hello" and (start == 0 or start in wrapped)  # elsewhere it is a common key
        if is_unknown or is_hello or words[start] in _MAY_HAVE_PASSWORD:
            begin = start + _harmless(words[start:], request[start:])
            if begin < len(shown):
                shown[begin:] = [REDACTED] * (len(shown) - begin)
                break
    return shown


def _wrapped_commands(words: Sequence[bytes]) -> Iterator[int]:
    """Yield the places of the commands inside RAFTKV.ONCE and RAFTKV.EXEC, as far as the counts are valid."""
    place = 0
    if words[:1] == [b"raftkv.once"]:
        yield (place := 4)
    if place + 1 < len(words) and words[place] in _TRANSACTIONS and words[place + 1].isdigit():
        place += 2 + 2 * int(words[place + 1])
        while place < len(words) and words[place].isdigit():
            yield place + 1
            place += 1 + int(words[place])


def _harmless(words: Sequence[bytes], request: Sequence[bytes]) -> int:
    """Return how many leading words of `request` may be shown. `words` has their beginnings in lower case."""
    match words:
        case [b"hello", *_]:
            kept = 2 if words[1:2] in ([b"2"], [b"3"]) else 1
            if words[kept : kept + 1] == [b"setname"] and words[kept + 1 : kept + 2] != [b"auth"]:
                kept += 2
            return kept + (words[kept : kept + 1] == [b"auth"])
        case [b"acl", subcommand, *_]:
            kept = {b"deluser": len(words), b"dryrun": 4}.get(subcommand, 3)
            return next((place for place, one in enumerate(request[:kept]) if has_password_rule(one)), kept)
        case [b"config", b"set", *pairs]:
            names, values = pairs[::2], pairs[1::2]
            if not all(map(_PARAMETER.fullmatch, names[:1])) or any(map(_SECRET_PARAMETER.search, pairs[1:])):
                return 2
            are_plain = all(
                name == b"notify-keyspace-events" or (_PARAMETER.fullmatch(name) and _PLAIN_VALUE.fullmatch(value))
                for name, value in zip(names, [*values, b""], strict=False)
            )
            return len(words) if are_plain and not any(map(_SECRET_PARAMETER.search, names)) else 3
        case [b"sentinel", b"set", *_]:
            return 3
        case [b"config" | b"sentinel", *_]:
            return next((place + 1 for place, one in enumerate(words) if _SECRET_PARAMETER.search(one)), len(words))
    return 1
