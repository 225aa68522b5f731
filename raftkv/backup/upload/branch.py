"""A *branch*: the log segments that one node uploads in a row, and the choice of where they begin.

A node continues only a segment that it has read back, and whose digest its own history has. It uploads only applied
entries. So two nodes that upload at once make two valid branches, and need no lock.
"""

from collections.abc import Callable
from typing import Final

from raftkv.backup.continuous.log_segments import ROOT, Content, LogSegment, Point
from raftkv.backup.full.retention import name_of
from raftkv.backup.upload.entries import Entries
from raftkv.backup.upload.requests import Add, Caller, Has, ListBases, ReadTip

_TIPS_TRIED: Final = 8


class Branch:
    """Continues the log that `destination` has opened. It blocks, and must be replaced after an error.

    If the history connects to no segment, it begins at the newest full backup, at the empty state, or at the present.
    It does not begin at a backup that `unverified` names.

    Attributes:
        first: the index at which it began. A full backup from there on is a base for the rest.
        tip: the last segment, which leads to the state `end`.
        skipped: the entries between the log's earlier segments and this branch, which no segment holds.
    """

    def __init__(self, destination: Caller, entries: Entries, unverified: Callable[[], list[str]] = list) -> None:
        self._unverified = unverified
        self._destination = destination
        self._stored_index = 0
        self.tip, self.end = self._find_tip(entries) or self._begin(entries)
        self.skipped = range(self._stored_index + 1, self.tip.after + 1) if self._stored_index else range(0)
        self.first = self.end.index
        self._checked_tip = self.tip

    def is_still_stored(self) -> bool:
        """Return False if the destination may have been emptied or replaced since the last call. Uploads do not tell."""
        segments, self._checked_tip = {self._checked_tip, self.tip}, self.tip
        return self._destination.call(Has(segments))

    def extend(self, entries: Entries) -> bool:
        """Upload the next segment. Return False if the history no longer has its entries."""
        if (content := entries.after(self.end)) is None:
            return False
        self.tip = self._destination.call(Add(self.tip.id, content))
        self.end = content.end
        return True

    def _find_tip(self, entries: Entries) -> tuple[LogSegment, Point] | None:
        tried: list[str] = []
        while len(tried) < _TIPS_TRIED and (found := self._destination.call(ReadTip(entries.present.index, tried))):
            segment, end = found
            if _confirmed(entries, end.index, end.digest):
                return found
            tried.append(segment.id)
            self._stored_index = max(self._stored_index, segment.last)
        return None

    def _begin(self, entries: Entries) -> tuple[LogSegment, Point]:
        """Upload a segment without a parent. After a gap it is empty, and keeps a restore from ending before the gap."""
        listed = self._destination.call(ListBases())
        if bases := [base for base in listed if name_of(base) not in self._unverified()]:
            start = _confirmed(entries, bases[0].index, bytes.fromhex(bases[0].digest))
        else:
            start = entries.point(0)
        content = None
        if start is not None and start.index < entries.present.index:
            content = entries.after(start)
        content = content or Content(entries.present, entries.offset_ms, [])
        return self._destination.call(Add(ROOT, content)), content.end


def _confirmed(entries: Entries, index: int, digest: bytes) -> Point | None:
    """Return the state at `index` if the history continues from there, and has `digest` for it."""
    own = entries.point(index)
    return own if own is not None and own.digest == digest else None
