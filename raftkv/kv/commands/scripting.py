"""EVAL and EVALSHA, for a fixed set of known scripts only.

There is no Lua interpreter. A script is recognized by its SHA1 and replaced with a native command: see
`kv.commands.lock_scripts` for redis-py's locks and `kv.commands.known_scripts` for popular libraries.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Final

from raftkv.kv.arguments import integer
from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind, Spec
from raftkv.kv.commands import known_scripts, lock_scripts
from raftkv.kv.replies import fail

SUPPORTED_SCRIPTS_HINT: Final = "raftkv runs only the known scripts of some libraries; use WATCH and MULTI instead"
"""The advice in errors about unsupported scripts."""

_SHA1_DIGITS: Final = 40


def sha1_of(text: bytes) -> str:
    """Return the SHA1 that identifies the script `text`."""
    return hashlib.sha1(text, usedforsecurity=False).hexdigest()


def is_known(script: str) -> bool:
    """Return whether the script with this SHA1 is supported."""
    return script in lock_scripts.SCRIPTS or script in known_scripts.PROGRAMS


def _parse_eval(args: Sequence[bytes]) -> Command:
    count = _key_count(args)
    script = sha1_of(args[1])
    if not is_known(script):
        fail(f"this script cannot be run: {SUPPORTED_SCRIPTS_HINT}")
    return _call(script, args, count)


def _parse_evalsha(args: Sequence[bytes]) -> Command:
    if len(args[1]) != _SHA1_DIGITS:
        fail("No matching script. Please use EVAL.", "NOSCRIPT")
    count = _key_count(args)
    script = args[1].lower().decode("latin-1")
    if not is_known(script):
        fail("No matching script. Please use EVAL.", "NOSCRIPT")
    return _call(script, args, count)


def _key_count(args: Sequence[bytes]) -> int:
    count = integer(args[2])
    if count > len(args) - 3:
        fail("Number of keys can't be greater than number of args")
    if count < 0:
        fail("Number of keys can't be negative")
    return count


def _call(script: str, args: Sequence[bytes], count: int) -> Command:
    keys, arguments = args[3 : 3 + count], args[3 + count :]
    if any(len(key) > MAX_KEY_BYTES for key in keys):
        fail(f"key is longer than {MAX_KEY_BYTES} bytes")
    of_lock = lock_scripts.SCRIPTS.get(script)
    return (
        known_scripts.PROGRAMS[script].command(script, keys, arguments)
        if of_lock is None
        else of_lock(script, keys, arguments)
    )


def _spec(name: str, parse: Callable[[Sequence[bytes]], Command], summary: str) -> Spec:
    return Spec(
        name=name,
        arity=-3,
        kind=Kind.WRITE,
        parse=parse,
        summary=summary,
        group="scripting",
        flags=("noscript", "stale", "skip_monitor", "no_mandatory_keys", "movablekeys"),
        counted_keys=2,
        differs="There is no Lua interpreter. Only the scripts of the libraries in "
        "[the guide](../guides/redis-programs.md) are recognized.",
    )


SPECS: Final = (
    _spec("eval", _parse_eval, "Execute a known script"),
    _spec("evalsha", _parse_evalsha, "Execute a known script by its SHA1"),
)
