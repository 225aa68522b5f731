"""`Tracker`: the options of one connection that has turned tracking on, and the keys that its requests read."""

import enum
from collections.abc import Sequence
from typing import Final

from msgspec import Struct, field

from raftkv.kv.acl.targets import keys_in, wrapped_in
from raftkv.kv.commands.table import find_subcommand, keys_of, spec_of
from raftkv.kv.replies import CommandError
from raftkv.node.router.connection import Connection

_MAX_DEPTH: Final = 2
"""RAFTKV.ONCE may wrap a transaction. Deeper nesting does not parse."""


class TrackingMode(enum.Enum):
    """Which keys a connection hears about."""

    READS = b""
    OPTIN = b"optin"
    OPTOUT = b"optout"
    BCAST = b"bcast"


class NamedKeys(Struct):
    """The keys that requests `read`, and those that their scripts have `declared`: None if they call no script."""

    read: list[bytes] = []
    declared: list[bytes] | None = None


class TrackedRead(Struct, eq=False):
    """A request whose reply the client may cache.

    Attributes:
        declared: as in `NamedKeys`.
        keys: the keys on which the reply depends. Those of scripts are added when their entry is applied.
        outdated: the keys that have changed since it read them.
        read_again: those of them that it has read again since.
        named: those of them that were invalidated ahead of their slice, if it is large.
        has_run: an entry has executed it, or its reply has been delivered.
        has_unknown_keys: a snapshot may have skipped its script.
    """

    tracker: Tracker
    ticket: int
    declared: list[bytes] | None
    keys: dict[bytes, None] = {}
    outdated: set[bytes] = set()
    read_again: set[bytes] = set()
    named: set[bytes] = set()
    has_run: bool = False
    has_unknown_keys: bool = False

    def outdate(self, key: bytes, writer: int) -> None:
        """Note that `writer` (see `kv.state.access_log.Writers`) has changed `key` after this read."""
        if writer != self.tracker.connection.id:
            self.outdated.add(key)
            self.read_again.discard(key)


class Tracker(Struct, eq=False):
    """The tracking state of `connection`.

    Attributes:
        redirect: the id of the connection that gets the invalidations; 0 for this one.
        is_broken: an invalidation has found that connection closed.
        no_loop: it does not want to hear about its own writes.
        caching: CLIENT CACHING has reversed the mode's default for the next command or transaction.
        prefixes: in BCAST mode, the prefixes that it follows.
        cached: in the other modes, its keys in the `KeyTable`.
        queued: the keys that its commands since MULTI name.
        reads: its undelivered reads by ticket, in order.
    """

    connection: Connection
    mode: TrackingMode = TrackingMode.READS
    redirect: int = 0
    is_broken: bool = False
    no_loop: bool = False
    caching: bool = False
    prefixes: tuple[bytes, ...] = ()
    cached: dict[bytes, None] = {}
    queued: NamedKeys = field(default_factory=NamedKeys)
    reads: dict[int, TrackedRead] = {}

    def cacheable_keys(self, request: Sequence[bytes]) -> NamedKeys | None:
        """Take the request that was just dispatched, and return the keys on which a cached reply would depend."""
        transaction, name = self.connection.transaction, request[0].lower()
        is_wanted = self.caching if self.mode is TrackingMode.OPTIN else not self.caching
        if transaction.items is not None:
            if is_wanted and not transaction.aborted:  # otherwise its quota no longer limits the queue
                _collect_keys(request, self.queued)
            return None
        keys, self.queued = self.queued, NamedKeys()
        if name != b"exec":
            keys.read.clear()  # those of a discarded transaction
            keys.declared = None
            if is_wanted:
                _collect_keys(request, keys)
        if name != b"client":
            self.caching = False
        if self.prefixes:
            keys.read = self.followed(keys.read)
        return keys if keys.read or keys.declared is not None else None

    def followed(self, keys: list[bytes]) -> list[bytes]:
        """Return `keys`, but in BCAST mode only those that have one of the prefixes."""
        return [key for key in keys if key.startswith(self.prefixes)] if self.prefixes else keys


def _collect_keys(request: Sequence[bytes], found: NamedKeys, depth: int = 0) -> None:
    """Add the keys of a read-only command to `found`, or those that a script declares."""
    try:
        spec = spec_of(request)
    except CommandError:
        return
    if spec.members is not None and depth < _MAX_DEPTH:
        for member in wrapped_in(spec, request):
            _collect_keys(member, found, depth + 1)
        return
    inner = find_subcommand(spec, request[1]) if spec.subcommands and len(request) > 1 else None
    shown = inner or spec
    if spec.group == "scripting" and spec.counted_keys:
        keys = found.declared = found.declared or []
    elif "readonly" in shown.flags:
        keys = found.read
    else:
        return
    if spec.find_keys is None:  # much faster for very many keys
        keys += keys_of(shown, request)
    else:
        keys += [named.start for named in keys_in(spec, shown, request, b"", None) if named.end is None]
