"""`Tracker`: the options of one connection that has turned tracking on, and the keys that its requests read."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from itertools import islice
from typing import Final

from msgspec import Struct

from raftkv.kv.acl.targets import keys_in, wrapped_in
from raftkv.kv.commands.table import find_spec, find_subcommand, keys_of, spec_of
from raftkv.kv.replies import CommandError
from raftkv.kv.scripts.read_keys import ScriptSignature, signature_of
from raftkv.router.connection import Connection

_MAX_DEPTH: Final = 2
"""RAFTKV.ONCE may wrap a transaction. Deeper nesting does not parse."""


class TrackingMode(enum.Enum):
    """Which keys a connection hears about."""

    READS = b""
    OPTIN = b"optin"
    OPTOUT = b"optout"
    BCAST = b"bcast"


class TrackedRead(Struct, eq=False):
    """A request that reads `keys`, from its dispatch until its reply is delivered.

    `outdated` are those of them that may have changed since it read them. With `outdates_all`, its reply is followed
    by the invalidation of all keys. The keys that its `scripts` read are added when their entry is applied.
    """

    tracker: Tracker
    ticket: int
    keys: list[bytes]
    is_script: bool
    outdated: set[bytes] = set()
    outdates_all: bool = False
    scripts: set[ScriptSignature] = set()


class Tracker(Struct, eq=False):
    """The tracking state of `connection`.

    Attributes:
        redirect: the id of the connection that gets the invalidations; 0 for this one.
        is_broken: an invalidation has found that connection closed.
        no_loop: it does not want to hear about its own writes.
        caching: CLIENT CACHING has reversed the mode's default for the next command or transaction.
        prefixes: in BCAST mode, the prefixes that it follows.
        cached: in the other modes, its keys in the `KeyTable`.
        queued: the keys that its commands since MULTI will read.
        queued_scripts: the scripts among those commands.
        reads: its undelivered reads by ticket, in order.
    """

    connection: Connection
    mode: TrackingMode = TrackingMode.READS
    redirect: int = 0
    is_broken: bool = False
    no_loop: bool = False
    caching: bool = False
    prefixes: tuple[bytes, ...] = ()
    cached: set[bytes] = set()
    queued: list[bytes] = []
    queued_scripts: set[ScriptSignature] = set()
    reads: dict[int, TrackedRead] = {}

    def cacheable_scripts(self, request: Sequence[bytes]) -> set[ScriptSignature]:
        """Like `cacheable_keys`, for the scripts that the request runs. Call this first."""
        transaction = self.connection.transaction
        scripts = _scripts_in(request) if self.mode is TrackingMode.BCAST or self._caches_next else set()
        if transaction.items is not None:
            if not transaction.aborted:
                self.queued_scripts |= scripts
            return set()
        queued, self.queued_scripts = self.queued_scripts, set()
        return queued if request[0].lower() == b"exec" else scripts

    def cacheable_keys(self, request: Sequence[bytes]) -> list[bytes]:
        """Take the request that was just dispatched, and return the keys on which a cached reply would depend."""
        transaction, name = self.connection.transaction, request[0].lower()
        if transaction.items is not None:
            if not transaction.aborted:  # otherwise its quota no longer limits the queue
                self.queued += self._wanted_keys(request)
            return []
        keys = self.queued if name == b"exec" else self._wanted_keys(request)
        self.queued = []
        if name != b"client":
            self.caching = False
        return keys

    def _wanted_keys(self, request: Sequence[bytes]) -> list[bytes]:
        if self.mode is TrackingMode.BCAST:
            return [key for key in _read_keys(request) if key.startswith(self.prefixes)]
        return _read_keys(request) if self._caches_next else []

    @property
    def _caches_next(self) -> bool:
        return self.caching if self.mode is TrackingMode.OPTIN else not self.caching


def is_script(request: Sequence[bytes]) -> bool:
    """Return whether `request`, which names keys, calls a script or a function."""
    spec = find_spec(request[0])
    return spec is not None and spec.group == "scripting"


def _scripts_in(request: Sequence[bytes], depth: int = 0) -> set[ScriptSignature]:
    """Return the scripts and functions that `request` calls."""
    try:
        spec = spec_of(request)
    except CommandError:
        return set()
    if spec.members is not None and depth < _MAX_DEPTH:
        return {script for member in wrapped_in(spec, request) for script in _scripts_in(member, depth + 1)}
    if spec.group == "scripting" and spec.counted_keys:
        return {signature_of(islice(request, spec.counted_keys + 1, None))}
    return set()


def _read_keys(request: Sequence[bytes], depth: int = 0) -> list[bytes]:
    """Return the keys of a read-only command, or those that a script declares."""
    try:
        spec = spec_of(request)
    except CommandError:
        return []
    if spec.members is not None and depth < _MAX_DEPTH:
        return [key for member in wrapped_in(spec, request) for key in _read_keys(member, depth + 1)]
    inner = find_subcommand(spec, request[1]) if spec.subcommands and len(request) > 1 else None
    shown = inner or spec
    if "readonly" not in shown.flags and spec.group != "scripting":
        return []
    if spec.find_keys is None:  # much faster for very many keys
        return list(keys_of(shown, request))
    return [keys.start for keys in keys_in(spec, shown, request, b"", None) if keys.end is None]
