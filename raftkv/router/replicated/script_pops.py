"""Decides whether a script is a pop (pops.py).

A script that only counts must time out: its client would otherwise give up first, resend it, and have it applied twice.
So a script is a pop only if it removes something. The leader knows that from the calls of its dry run. Otherwise the
script's text decides, which errs towards waiting.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from raftkv.kv import libraries, script_cache
from raftkv.kv.command import Kind, Read
from raftkv.kv.commands.functions import CallFunction, LoadLibraries
from raftkv.kv.commands.scripting import Eval, Mode
from raftkv.kv.commands.table import find_spec
from raftkv.kv.keyspace import Keyspace
from raftkv.kv.replies import Reply
from raftkv.router.interfaces import ReplicaInterface
from raftkv.router.replicated.pops import POP_NAMES, REMOVAL_NAMES, holds_pop

_REMEMBERED: Final = 1_000
_TOKENS: Final = re.compile(rb"""(?:["']|\[\[)([a-z]{3,24})(?:["']|\]\])|\)""")
"""A string that may name a command, or the end of a call."""
_COMPUTED_CALL: Final = re.compile(rb"""redis\.p?call\s*\(\s*+(?!["'][\w.]+["']\s*[,)])""")
"""A call whose command is not a plain string."""
_OUT_OF_ORDER: Final = re.compile(rb"\b(?:function|for|while|repeat)\b")


def text_may_pop(source: bytes) -> bool:
    """Return whether the Lua `source` names a pop, may read and then remove, or computes the name of a command."""
    source = source.lower()
    if _COMPUTED_CALL.search(source):
        return True
    has_read = has_removed = in_set = False
    for token in _TOKENS.finditer(source):
        word = token[1]
        if word is None:
            in_set = False
        elif word in POP_NAMES or (in_set and word == b"get") or (has_read and word in REMOVAL_NAMES):
            return True
        else:
            in_set |= word == b"set"
            has_removed |= word in REMOVAL_NAMES
            has_read |= (spec := find_spec(word)) is not None and spec.kind is Kind.READ
    return has_read and has_removed and _OUT_OF_ORDER.search(source) is not None


class _LibraryOf(Read, frozen=True, array_like=True, gc=False):
    """Replies with the hash of the library of the function `name`, or None. It is never logged."""

    name: bytes

    def read(self, keys: Keyspace) -> Reply:
        target = libraries.find_function(keys, self.name)
        return None if target is None else target.sha


class _SourceOf(Read, frozen=True, array_like=True, gc=False):
    """Replies with the source of the script or library `sha`, which is empty if there is none. It is never logged."""

    sha: bytes

    def read(self, keys: Keyspace) -> Reply:
        return script_cache.source_of(keys, self.sha) or libraries.source_of(keys, self.sha)


class ScriptPops:
    """The verdicts of one node.

    Args:
        replica: holds the stored scripts and libraries.
        calls_of: returns the encoded calls of each run of a script in this node's latest dry run.
    """

    def __init__(self, replica: ReplicaInterface, calls_of: Callable[[Eval], list[bytes]]) -> None:
        self._replica = replica
        self._calls_of = calls_of
        self._by_sha: dict[bytes, bool] = {}

    def pops(self, script: Eval) -> bool:
        """Return whether this node's dry run of `script` has popped; without one, whether it may pop."""
        runs = self._calls_of(script)
        return any(holds_pop(calls, self.may_pop) for calls in runs) if runs else self.may_pop(script)

    def may_pop(self, script: Eval) -> bool:
        """Return whether `script` may pop on some state. One that this node does not have yet may."""
        if script.mode is not Mode.RUN or type(script) is LoadLibraries:
            return False
        sha = self._read(_LibraryOf(script.name)) if type(script) is CallFunction else script.sha
        if sha not in self._by_sha:
            source = script.source or self._read(_SourceOf(sha))
            if not source:
                return True
            if len(self._by_sha) >= _REMEMBERED:
                self._by_sha.clear()
            self._by_sha[sha] = text_may_pop(source)
        return self._by_sha[sha]

    def _read(self, read: Read) -> bytes:
        found = self._replica.machine.read(read) if self._replica.ready_to_serve else None
        return found if isinstance(found, bytes) else b""
