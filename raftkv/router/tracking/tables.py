"""The indexes that lead from a changed key to the connections that must hear of it."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from itertools import takewhile
from typing import Final

from raftkv.kv.scripts.read_keys import ScriptSignature
from raftkv.router.tracking.tracker import TrackedRead, Tracker

DEFAULT_MAX_KEYS: Final = 1_000_000

_KEY_BYTES: Final = 360
_ITEM_BYTES: Final = 140
"""The memory of a key, and of each connection that has cached it, beyond a copy of the name."""


class KeyTable:
    """The keys that clients may have cached, in up to `max_bytes` of memory."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self.max_keys = DEFAULT_MAX_KEYS
        """`tracking-table-max-keys`; 0 for no limit."""
        self.trackers: OrderedDict[bytes, dict[Tracker, None]] = OrderedDict()
        """By key, the oldest first."""
        self.items = 0
        self.size_bytes = 0

    def add(self, tracker: Tracker, key: bytes) -> None:
        """Note that `tracker` may have cached `key`. Call `evict` afterwards."""
        if key in tracker.cached:
            return
        if key not in self.trackers:
            self.trackers[key] = {}
            self.size_bytes += _KEY_BYTES + len(key)
        self.trackers[key][tracker] = None
        tracker.cached.add(key)
        self.items += 1
        self.size_bytes += _ITEM_BYTES + len(key)

    def take(self, key: bytes, *, keep: Tracker | None = None) -> list[Tracker]:
        """Remove and return the trackers of `key`, except `keep`."""
        taken = [tracker for tracker in self.trackers.get(key, ()) if tracker is not keep]
        for tracker in taken:
            tracker.cached.remove(key)
            self._remove(tracker, key)
        return taken

    def evict(self) -> Iterator[tuple[Tracker, bytes]]:
        """Remove and yield the oldest items, until the table is within its limits."""
        while self.size_bytes > self._max_bytes or 0 < self.max_keys < len(self.trackers):
            key = next(iter(self.trackers))
            for tracker in self.take(key):
                yield tracker, key

    def forget(self, tracker: Tracker) -> None:
        """Remove all keys of `tracker`."""
        for key in tracker.cached:
            self._remove(tracker, key)
        tracker.cached.clear()

    def _remove(self, tracker: Tracker, key: bytes) -> None:
        trackers = self.trackers[key]
        del trackers[tracker]
        self.items -= 1
        self.size_bytes -= _ITEM_BYTES + len(key)
        if not trackers:
            del self.trackers[key]
            self.size_bytes -= _KEY_BYTES + len(key)


class PrefixTable:
    """The prefixes that clients follow in BCAST mode."""

    def __init__(self) -> None:
        self.trackers: dict[bytes, dict[Tracker, None]] = {}
        self.items = 0
        self._lengths: Counter[int] = Counter()

    def add(self, tracker: Tracker, prefixes: Iterable[bytes]) -> None:
        """Make `tracker` follow `prefixes` too."""
        new = [prefix for prefix in prefixes if tracker not in self.trackers.get(prefix, ())]
        for prefix in new:
            self.trackers.setdefault(prefix, {})[tracker] = None
        tracker.prefixes += tuple(new)
        self.items += len(new)
        self._lengths += Counter(map(len, new))

    def forget(self, tracker: Tracker) -> None:
        """Remove all prefixes of `tracker`."""
        for prefix in tracker.prefixes:
            del self.trackers[prefix][tracker]
            if not self.trackers[prefix]:
                del self.trackers[prefix]
        self.items -= len(tracker.prefixes)
        self._lengths -= Counter(map(len, tracker.prefixes))
        tracker.prefixes = ()

    def matches(self, keys: list[bytes]) -> dict[bytes, list[bytes]]:
        """Group `keys` by the prefixes that they have."""
        found: dict[bytes, list[bytes]] = {}
        for length in sorted(self._lengths):
            keys = [key for key in keys if len(key) >= length]
            for key in keys:
                if (prefix := key[:length]) in self.trackers:
                    found.setdefault(prefix, []).append(key)
        return found


class UndeliveredReads:
    """The reads whose replies have not been delivered. The limits on requests in flight bound them."""

    def __init__(self) -> None:
        self.by_key: dict[bytes, dict[TrackedRead, None]] = {}
        self.by_script: dict[ScriptSignature, dict[TrackedRead, None]] = {}
        """The reads whose scripts may still run."""

    def add(self, read: TrackedRead) -> None:
        """Take a read that was just dispatched."""
        read.tracker.reads[read.ticket] = read
        for key in read.keys:
            self.by_key.setdefault(key, {})[read] = None
        for script in read.scripts:
            self.by_script.setdefault(script, {})[read] = None

    def add_keys(self, read: TrackedRead, keys: list[bytes]) -> None:
        """Note that a script of `read` has read `keys`."""
        for key in keys:
            reads = self.by_key.setdefault(key, {})
            if read not in reads:
                reads[read] = None
                read.keys.append(key)

    def end_scripts(self, read: TrackedRead) -> None:
        """Stop waiting for the scripts of `read`."""
        while read.scripts:
            script = read.scripts.pop()
            del self.by_script[script][read]
            if not self.by_script[script]:
                del self.by_script[script]

    def remove(self, read: TrackedRead) -> None:
        """Forget `read`."""
        del read.tracker.reads[read.ticket]
        self.end_scripts(read)
        for key in read.keys:
            del self.by_key[key][read]
            if not self.by_key[key]:
                del self.by_key[key]

    def take_delivered(self, tracker: Tracker) -> list[TrackedRead]:
        """Remove and return the reads of `tracker` whose replies have been delivered."""
        reads = [tracker.reads[ticket] for ticket in takewhile(tracker.connection.has_delivered, tracker.reads)]
        for read in reads:
            self.remove(read)
        return reads
