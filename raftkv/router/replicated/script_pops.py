"""Decides whether a script is a pop (pops.py).

A script that only counts must time out: its client would otherwise give up first, resend it, and have it applied twice.
So a script is a pop only if it may return what it removes. Its text must allow that, which errs towards waiting. On the
leader, its dry run must also have done so.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv.kv import libraries, script_cache
from raftkv.kv.command import Read
from raftkv.kv.commands.functions import CallFunction, LoadLibraries
from raftkv.kv.commands.scripting import Eval, Mode
from raftkv.kv.keyspace import Keyspace
from raftkv.kv.replies import Reply
from raftkv.kv.scripts.dry_run import Trace
from raftkv.router.interfaces import ReplicaInterface
from raftkv.router.replicated.lua_results import may_return_data
from raftkv.router.replicated.script_runs import has_popped
from raftkv.router.replicated.script_text import may_remove

_REMEMBERED: Final = 1_000


class _Verdict(NamedTuple):
    """What a script's text says."""

    may_remove: bool
    may_return_data: bool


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
        traces_of: returns each run of a script in this node's latest dry run.
    """

    def __init__(self, replica: ReplicaInterface, traces_of: Callable[[Eval], list[Trace]]) -> None:
        self._replica = replica
        self._traces_of = traces_of
        self._by_sha: dict[bytes, _Verdict] = {}

    def pops(self, script: Eval) -> bool:
        """Return whether this node's dry run of `script` has popped; without one, whether it may pop."""
        if not (runs := self._traces_of(script)):
            return self.may_pop(script)
        return self._judge(script).may_return_data and any(map(has_popped, runs))

    def may_pop(self, script: Eval) -> bool:
        """Return whether `script` may pop on some state. One that this node does not have yet may."""
        return all(self._judge(script))

    def _judge(self, script: Eval) -> _Verdict:
        if script.mode is not Mode.RUN or type(script) is LoadLibraries:
            return _Verdict(may_remove=False, may_return_data=False)
        sha = self._read(_LibraryOf(script.name)) if type(script) is CallFunction else script.sha
        if sha not in self._by_sha:
            source = script.source or self._read(_SourceOf(sha))
            if not source:
                return _Verdict(may_remove=True, may_return_data=True)
            if len(self._by_sha) >= _REMEMBERED:
                self._by_sha.clear()
            self._by_sha[sha] = _Verdict(may_remove(source), may_return_data(source))
        return self._by_sha[sha]

    def _read(self, read: Read) -> bytes:
        found = self._replica.machine.read(read) if self._replica.ready_to_serve else None
        return found if isinstance(found, bytes) else b""
