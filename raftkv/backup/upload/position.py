"""How far a node's continuous backup reaches. The event loop, the uploader and the schedule all use this one object.

It is pure, and one lock guards it. A *chain* is a sequence of log segments in which each continues the one before.

Invariants:

- An uploaded segment counts only once a verified full backup, or the empty state, is known to lead to its chain.
- The result of a request is discarded if files were found missing after the request began.
- Nothing counts while the log is known to be missing from listings, because a restore would not find it.
"""

import threading
from collections import deque
from typing import Final, NamedTuple

from raftkv.backup.continuous.log_segments import LogSegment

_MAX_UNVERIFIED: Final = 16


class Mark(NamedTuple):
    """The position at the start of a request. `tip` is the last segment that the node uploaded as leader of `term`."""

    losses: int = 0
    chain: int = 0
    term: int = 0
    tip: LogSegment | None = None


class BackupPosition:
    """Only its events change it. The public attributes may be read without the lock.

    Attributes:
        index: the last entry that a restore is known to reach.
        is_based: whether a restore reaches the tip.
        gap: why it does not, according to the last audit; otherwise empty.
        backup_index: the entry of the last full backup that this node has verified.
        vanished: the last segment in a destination that has since disappeared.
        is_unlisted: whether the last check found that a listing does not show the log.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._unverified: deque[str] = deque(maxlen=_MAX_UNVERIFIED)
        self.mark = Mark()
        self.index = self.backup_index = 0
        self.is_based = self.is_unlisted = False
        self.gap = ""
        self.vanished: LogSegment | None = None

    def unverified(self) -> list[str]:
        """Return the full backups that are running or have failed. They may look complete, and yet be deleted."""
        with self._lock:
            return list(self._unverified)

    def leader_reported(self, index: int) -> None:
        """Another node leads, and has backed up the entries up to `index`."""
        with self._lock:
            self.index = index

    def uploaded(self, tip: LogSegment, term: int) -> None:
        """The log now ends with `tip`, which this node has uploaded or read back."""
        with self._lock:
            mark = self.mark
            if mark.tip is None or mark.tip.id not in (tip.id, tip.parent):
                mark, self.is_based = mark._replace(chain=mark.chain + 1), False
            self.mark = mark._replace(tip=tip, term=term)
            if self.is_based or tip.after == 0:
                self._count_chain()

    def audited(self, began: Mark, gap: str, base: str) -> bool:
        """An audit has found that the full backup `base` leads to the tip, or a `gap`. Return whether that gap is new."""
        with self._lock:
            if not self._is_current(began) or base in self._unverified or self.is_unlisted:
                return False
            if not gap:
                self._count_chain()
                return False
            if (
                began.tip is not None and began.tip.last <= self.backup_index
            ):  # that backup does not need these segments
                return False
            if self.is_based:
                self._forget()
            is_new, self.gap = not self.gap, gap
            return is_new

    def backup_begun(self, name: str) -> Mark:
        """The node is about to write the full backup `name` of its present state."""
        with self._lock:
            self._unverified.append(name)
            return self.mark

    def backup_made(self, began: Mark, name: str, index: int) -> None:
        """The full backup `name` of the entry `index` has been verified. A chain that began before it leads through it."""
        with self._lock:
            self._unverified.remove(name)
            if began.losses == self.mark.losses and not self.is_unlisted:
                self.backup_index, self.index = index, max(self.index, index)
            if self._is_current(began):
                self._count_chain()

    def files_lost(self) -> None:
        """Uploaded segments are missing. Nothing counts until the next audit or full backup."""
        with self._lock:
            self._forget()

    def destination_vanished(self, last: LogSegment) -> bool:
        """The whole log that ended with `last` is missing. Return whether that is new."""
        with self._lock:
            self._forget()
            is_new, self.vanished = self.vanished is None, self.vanished or last
            return is_new

    def destination_returned(self) -> None:
        """The segment `vanished` is there again."""
        with self._lock:
            self.vanished = None

    def listing_checked(self, *, shows_log: bool) -> bool:
        """A listing has shown the log, or not. Return whether it is newly missing."""
        with self._lock:
            is_new = not shows_log and not self.is_unlisted
            self.is_unlisted = not shows_log
            if is_new:
                self._forget()
                self.gap = ""  # a full backup would not help
            return is_new

    def _is_current(self, began: Mark) -> bool:
        return (began.losses, began.chain) == (self.mark.losses, self.mark.chain)

    def _count_chain(self) -> None:
        if self.mark.tip is not None and not self.is_unlisted:
            self.is_based, self.gap = True, ""
            self.index = max(self.index, self.mark.tip.last)

    def _forget(self) -> None:
        self.mark = self.mark._replace(losses=self.mark.losses + 1)
        self.index = self.backup_index = 0
        self.is_based = False
