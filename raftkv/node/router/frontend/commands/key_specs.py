"""Where a command's keys are and what it does with them, in the terms of Redis's key specifications.

Positions and flags come from the command's declaration. COMMAND INFO reports the specifications, and COMMAND GETKEYS and
GETKEYSANDFLAGS apply them to a request.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.acl.targets import keys_in, wrapped_in
from raftkv.kv.command import Spec, Subcommand
from raftkv.kv.commands.table import find_spec, find_subcommand, fits
from raftkv.kv.key_access import READ, WRITE
from raftkv.kv.replies import CommandError, Reply, Simple, fail

_VARIABLE: Final = {READ: "RO access", WRITE: "OW update", READ | WRITE: "RW access update"}
"""The flags of a key with `variable_flags`, by the access that the request needs."""

_MAX_NESTING: Final = 3

_Search = tuple[bytes, dict[Reply, Reply]]


def _words(flags: str) -> Reply:
    return [Simple(flag) for flag in flags.split()]


def _at(index: int) -> _Search:
    return b"index", {b"index": index}


def _after(keyword: bytes, start: int) -> _Search:
    return b"keyword", {b"keyword": keyword, b"startfrom": start}


def _range(last: int, step: int = 1, limit: int = 0) -> _Search:
    return b"range", {b"lastkey": last, b"keystep": step, b"limit": limit}


def key_specs(spec: Spec, shown: Spec | Subcommand) -> Reply:
    """Return the key specifications in the COMMAND INFO entry of `shown`, which is `spec` or its subcommand."""
    flags, first, last = shown.key_flags, shown.first_key, shown.last_key
    found: list[tuple[str, _Search, _Search]] = []
    if len(flags) > 1 and last != first:
        found += [(flags[0], _at(first), _range(0)), (flags[1], _at(first + 1), _range(min(last, 0)))]
    elif first:
        found.append((flags[0], _at(first), _range(last if last < 0 else last - first, shown.step)))
    if shown.counted_keys:
        counted: _Search = b"keynum", {b"keynumidx": 0, b"firstkey": 1, b"keystep": shown.counted_step}
        found.append((flags[-1], _at(shown.counted_keys), counted))
    if spec.streams_from:
        found.append((flags[0], _after(b"STREAMS", spec.streams_from), _range(-1, limit=2)))
    found += [(flags[-1], _after(*each), _range(0)) for each in spec.keyword_keys]
    found += [(each, (b"unknown", {}), (b"unknown", {})) for each in spec.unlocated_keys]
    return [
        {
            b"flags": _words(each),
            b"begin_search": {b"type": begin[0], b"spec": begin[1]},
            b"find_keys": {b"type": find[0], b"spec": find[1]},
        }
        for each, begin, find in found
    ]


def keys_with_flags(request: Sequence[bytes], depth: int = 0) -> list[tuple[bytes, Reply]]:
    """Return the keys of `request` and of the commands that it wraps, each with its flags.

    Raises:
        CommandError: the request is invalid, or its command has no keys.
    """
    spec, shown = _look_up(request)
    flags = shown.key_flags
    has_own = bool(key_specs(spec, shown)) and flags != ("not_key",)
    if not has_own and spec.members is None:
        fail("The command has no key arguments")
    if not fits(shown.arity, len(request)):
        fail("Invalid number of arguments specified for command")
    found: list[tuple[bytes, Reply]] = []
    if has_own:
        first, others = _words(flags[0]), _words(flags[-1])
        for place, key in enumerate(keys_in(spec, shown, request, b"", None)):
            variable = "variable_flags" in flags[0]
            found.append((key.start, _words(_VARIABLE[key.access]) if variable else others if place else first))
    for member in wrapped_in(spec, request) if depth < _MAX_NESTING else ():
        try:
            found += keys_with_flags(member, depth + 1)
        except CommandError:
            continue
    if not found and "no_mandatory_keys" not in shown.flags and spec.members is None:
        fail("Invalid arguments specified for command")
    return found


def _look_up(request: Sequence[bytes]) -> tuple[Spec, Spec | Subcommand]:
    spec = find_spec(request[0])
    shown = find_subcommand(spec, request[1]) if spec is not None and spec.subcommands and len(request) > 1 else spec
    if spec is None or shown is None:
        fail("Invalid command specified")
    return spec, shown
