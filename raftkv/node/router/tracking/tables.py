"""The indexes that lead from a changed key to the connections that must hear of it."""

from collections import Counter, OrderedDict
from collections.abc import Iterable, Iterator
from typing import Final

from raftkv.kv.state.access_log import ANYONE
from raftkv.node.router.tracking.tracker import Tracker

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
        tracker.cached[key] = None
        self.items += 1
        self.size_bytes += _ITEM_BYTES + len(key)

    def take(self, key: bytes, writer: int = ANYONE) -> list[Tracker]:
        """Remove and return the trackers of `key`, except the connection `writer`."""
        taken = [tracker for tracker in self.trackers.get(key, ()) if tracker.connection.id != writer]
        for tracker in taken:
            del tracker.cached[key]
            self._remove(tracker, key)
        return taken

    def take_keys(self, tracker: Tracker, keys: Iterable[bytes]) -> list[bytes]:
        """Remove and return those of `keys` that `tracker` has."""
        taken = [key for key in keys if key in tracker.cached]
        for key in taken:
            del tracker.cached[key]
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
