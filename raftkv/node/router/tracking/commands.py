"""The subcommands of CLIENT that control tracking. Replies and errors are those of Redis."""

from collections.abc import Container, Sequence
from itertools import pairwise
from typing import Final

from msgspec import Struct

from raftkv.kv.arguments import SYNTAX_ERROR, integer, printable
from raftkv.kv.replies import OK, Reply, SetReply, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.tracking.feature import Tracking
from raftkv.node.router.tracking.tracker import Tracker, TrackingMode

MAX_PREFIX_BYTES: Final = 1024
MAX_PREFIXES_PER_CLIENT: Final = 1024
MAX_PREFIXES: Final = 65_536

_FLAGS: Final = (b"bcast", b"optin", b"optout", b"noloop")
_CACHING: Final = {b"yes": TrackingMode.OPTIN, b"no": TrackingMode.OPTOUT}
_DISABLE_FIRST: Final = "before disabling tracking for this client, and then re-enabling it with a different mode."


class _Options(Struct):
    flags: set[bytes] = set()
    prefixes: list[bytes] = []
    redirect: int = 0


class TrackingCommands:
    """The handlers. `connections` has the ids of this node's connections."""

    def __init__(self, tracking: Tracking, connections: Container[int]) -> None:
        self._tracking = tracking
        self._trackers = tracking.trackers
        self._connections = connections
        self._has_refused = False
        self.handlers: dict[str, Handler] = {
            "client|caching": self._caching,
            "client|getredir": lambda connection, args: self.redirect_of(connection),
            "client|tracking": self._switch if tracking.is_enabled else self._refuse,
            "client|trackinginfo": self._info,
        }

    def redirect_of(self, connection: Connection) -> int:
        """Return the id to which the connection redirects; 0 if it does not, and -1 if it does not track."""
        return self._trackers[connection.id].redirect if connection.tracks else -1

    def flags_of(self, connection: Connection) -> str:
        """Return the connection's tracking flags for CLIENT LIST."""
        tracker = self._trackers.get(connection.id)
        return "" if tracker is None else "t" + "R" * tracker.is_broken + "B" * (tracker.mode is TrackingMode.BCAST)

    def _refuse(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if not _is_on(args[0]):
            return OK
        if not self._has_refused:
            self._has_refused = True
            self._tracking.on_first_refusal(connection.address)
        return fail("client-side caching (CLIENT TRACKING) is not supported without the setting emulate_redis")

    def _switch(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"""
        options = self._parse(args[1:])
        if not _is_on(args[0]):
            self._tracking.stop(connection)
            return OK
        known = self._trackers.get(connection.id)
        mode = _mode_of(options, known)
        self._check_prefixes(() if known is None else known.prefixes, options.prefixes)
        tracker = known or self._tracking.start(connection)
        tracker.mode, tracker.redirect, tracker.no_loop = mode, options.redirect, b"noloop" in options.flags
        tracker.is_broken = tracker.caching = False
        if mode is TrackingMode.BCAST:
            self._tracking.prefixes.add(tracker, options.prefixes or [b""])
        return OK

    def _parse(self, args: Sequence[bytes]) -> _Options:
        options, words = _Options(), iter(args)
        for word in map(bytes.lower, words):
            if word in _FLAGS:
                options.flags.add(word)
            elif word not in (b"prefix", b"redirect") or (value := next(words, None)) is None:
                fail(SYNTAX_ERROR)
            elif word == b"prefix":
                options.prefixes.append(value)
            elif options.redirect:
                fail("A client can only redirect to a single other client")
            else:
                options.redirect = integer(value)
                if options.redirect not in self._connections:
                    fail("The client ID you want redirect to does not exist")
        return options

    def _check_prefixes(self, old: Sequence[bytes], new: Sequence[bytes]) -> None:
        if not new:
            return
        if len(old) + len(new) > MAX_PREFIXES_PER_CLIENT or max(map(len, new)) > MAX_PREFIX_BYTES:
            fail(f"a client may track at most {MAX_PREFIXES_PER_CLIENT} prefixes of {MAX_PREFIX_BYTES} bytes each")
        if self._tracking.prefixes.items + len(new) > MAX_PREFIXES:
            fail(f"the clients of a node may track at most {MAX_PREFIXES} prefixes together", "OVERLOADED")
        given = [*new, *old]
        for shorter, longer in pairwise(sorted(range(len(given)), key=given.__getitem__)):
            if given[longer].startswith(given[shorter]):
                first, second = sorted((shorter, longer))
                which = "another provided" if second < len(new) else "an existing"
                fail(
                    f"Prefix '{printable(given[first])}' overlaps with {which} prefix '{printable(given[second])}'. "
                    "Prefixes for a single client must not overlap."
                )

    def _caching(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        tracker, mode = self._trackers.get(connection.id), _CACHING.get(args[0].lower())
        if tracker is None:
            fail(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled"
            )
        if mode is None:
            fail(SYNTAX_ERROR)
        if tracker.mode is not mode:
            word = args[0].upper().decode()
            fail(f"CLIENT CACHING {word} is only valid when tracking is enabled in {mode.name} mode.")
        tracker.caching = True
        return OK

    def _info(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        tracker = self._trackers.get(connection.id)
        if tracker is None:
            return {b"flags": SetReply([b"off"]), b"redirect": -1, b"prefixes": []}
        flags = {
            b"on": True,
            tracker.mode.value: tracker.mode is not TrackingMode.READS,
            b"caching-yes" if tracker.mode is TrackingMode.OPTIN else b"caching-no": tracker.caching,
            b"noloop": tracker.no_loop,
            b"broken_redirect": tracker.is_broken,
        }
        return {
            b"flags": SetReply([flag for flag, is_set in flags.items() if is_set]),
            b"redirect": tracker.redirect,
            b"prefixes": [*sorted(tracker.prefixes)],
        }


def _is_on(word: bytes) -> bool:
    if word.lower() not in (b"on", b"off"):
        fail(SYNTAX_ERROR)
    return word.lower() == b"on"


def _mode_of(options: _Options, known: Tracker | None) -> TrackingMode:
    """Return the mode that `options` ask for, if the connection may enter it."""
    modes = [mode for mode in TrackingMode if mode.value in options.flags] or [TrackingMode.READS]
    is_bcast = TrackingMode.BCAST in modes
    if options.prefixes and not is_bcast:
        fail("PREFIX option requires BCAST mode to be enabled")
    if known is not None and is_bcast != (known.mode is TrackingMode.BCAST):
        fail(f"You can't switch BCAST mode on/off {_DISABLE_FIRST}")
    if len(modes) > 1 and is_bcast:
        fail("OPTIN and OPTOUT are not compatible with BCAST")
    if len(modes) > 1:
        fail("You can't specify both OPTIN mode and OPTOUT mode")
    if known is not None and {known.mode, *modes} == {TrackingMode.OPTIN, TrackingMode.OPTOUT}:
        fail(f"You can't switch OPTIN/OPTOUT mode {_DISABLE_FIRST}")
    return modes[0]
