"""The in-memory index of the WAL: the location and term of every entry, without payloads. Does no I/O.

Invariants:

- The live entries are `begin.index + 1` to `last.index`, with no gaps and with non-decreasing terms.
- Each entry costs 8 bytes (its offset). Terms are run-length encoded.
- Appending at an existing index truncates the entries from that index on. As in the log itself, the last record of an
  index is the live one.

During replay the index also accepts entries before the start of the log, as far as their segments still exist, and so
may see an entry overwritten whose first record is gone. `finish_replay` then hides the compacted entries and checks the
rest against the manifest.
"""

from array import array
from bisect import bisect_left, bisect_right

from msgspec import Struct

from raftkv.errors import InvariantBroken
from raftkv.raft.types import Configuration, EntryId, Index, SnapshotMeta, Term


class LogGap(Exception):
    """Entries are missing or out of order. The message says which."""


class SegmentView:
    """The live entries of one segment: the index of the first, and the offset of each."""

    def __init__(self, id_: int) -> None:
        self.id = id_
        self.first: Index = 0
        self.offsets: array[int] = array("Q")

    @property
    def last(self) -> Index:
        """The index of the last live entry, or 0."""
        return self.first + len(self.offsets) - 1 if self.offsets else 0


class EntryRange(Struct, frozen=True):
    """Consecutive entries in one segment: the index of the first, and the offset of each."""

    segment: int
    first: Index
    offsets: array[int]


class LogIndex:
    """The index of a log that begins after `begin`."""

    def __init__(self, begin: SnapshotMeta, last: EntryId) -> None:
        self.begin = begin
        self.last = last
        self.configurations: list[tuple[Index, Configuration]] = []
        self._views: list[SegmentView] = []
        self._run_first: list[Index] = []
        self._run_term: list[Term] = []
        self._unknown: set[Index] = set()
        """Indices of corrupt entries whose terms are unknown."""

    @property
    def first(self) -> Index:
        """The index of the first entry, or of the next entry if the log is empty."""
        return self.begin.index + 1

    @property
    def term_runs(self) -> tuple[EntryId, ...]:
        """The first entry of each run of equal terms, oldest first."""
        return tuple(map(EntryId, self._run_first, self._run_term, strict=False))

    def add_segment(self, id_: int) -> None:
        """Direct later appends to segment `id_`."""
        self._views.append(SegmentView(id_))

    def append(self, index: Index, term: Term, offset: int) -> None:
        """Record that entry `index` is at `offset` in the newest segment, truncating any entries from `index` on.

        Raises:
            LogGap: preceding entries are missing, or `term` is lower than the preceding entry's.
        """
        if index != self.last.index + 1:
            self._cut(index)
        if not self._run_term or self._run_term[-1] != term:
            if self._run_term and term < self._run_term[-1]:
                raise LogGap(f"entry {index} has term {term} and the one before it has term {self._run_term[-1]}")
            self._run_first.append(index)
            self._run_term.append(term)
        view = self._views[-1]
        if not view.offsets:
            view.first = index
        view.offsets.append(offset)
        self.last = EntryId(index, term)

    def append_unknown(self, index: Index, offset: int) -> None:
        """Like `append`, for an entry whose term is unknown. It provisionally gets the preceding entry's term."""
        if index != self.last.index + 1:
            self._cut(index)
        self.append(index, self.last.term, offset)
        self._unknown.add(index)

    def reset(self, snapshot: SnapshotMeta) -> None:
        """Discard all entries and restart the log after `snapshot`."""
        for view in self._views:
            del view.offsets[:]
        self._run_first.clear()
        self._run_term.clear()
        self.configurations.clear()
        self._unknown.clear()
        self.begin = snapshot
        self.last = EntryId(snapshot.index, snapshot.term)

    def configure(self, index: Index, configuration: Configuration) -> None:
        """Record that the entry just appended at `index` is a configuration."""
        self.configurations.append((index, configuration))

    def stores_up_to(self, index: Index) -> bool:
        """Return whether a segment still holds an entry up to `index`, even one that was compacted."""
        return any(view.offsets and view.first <= index for view in self._views)

    def dead_segments(self, index: Index) -> list[int]:
        """Return the ids of the oldest segments that have no live entries after compacting up to `index`."""
        dead = 0
        while dead < len(self._views) - 1 and self._views[dead].last <= index:
            dead += 1
        return [view.id for view in self._views[:dead]]

    def compact(self, begin: SnapshotMeta) -> None:
        """Discard the entries up to and including `begin`, which must be in the log."""
        index = begin.index
        keep = max(bisect_right(self._run_first, index + 1) - 1, 0) if index < self.last.index else len(self._run_first)
        del self._run_first[:keep]
        del self._run_term[:keep]
        if self._run_first:
            self._run_first[0] = max(self._run_first[0], index + 1)
        self.configurations = [(at, configuration) for at, configuration in self.configurations if at > index]
        self.begin = begin

    def move_tail(self, offset: int, moved: dict[int, int]) -> None:
        """Move the entries at or after `offset` from the second newest segment to the newest.

        `moved` maps their old offsets to their new ones.
        """
        old, new = self._views[-2], self._views[-1]
        kept = bisect_left(old.offsets, offset)
        new.first = old.first + kept
        new.offsets = array("Q", [moved[at] for at in old.offsets[kept:]])
        del old.offsets[kept:]

    def drop_segments(self, ids: list[int]) -> None:
        """Remove segments that have no live entries."""
        self._views = [view for view in self._views if view.id not in ids]

    def term_at(self, index: Index) -> Term | None:
        """Return the term at `index`, which may be `begin.index`, or None if the log does not contain it."""
        if index == self.begin.index:
            return self.begin.term
        if not self.begin.index < index <= self.last.index:
            return None
        return self._run_term[bisect_right(self._run_first, index) - 1]

    def locate(self, first: Index, last: Index) -> list[EntryRange]:
        """Return the locations of the entries `first` to `last`, which must be in the log."""
        found: list[EntryRange] = []
        following = first
        for view in self._views:
            if view.offsets and view.first <= following <= view.last and following <= last:
                offsets = view.offsets[following - view.first : last - view.first + 1]
                found.append(EntryRange(view.id, following, offsets))
                following += len(offsets)
        if following != last + 1:
            raise InvariantBroken(
                f"entry {following} is in the log ({self.first} to {self.last.index}) and in none of its segments"
            )
        return found

    def is_live(self, index: Index, segment: int, offset: int) -> bool:
        """Return whether the record of entry `index` at this location is neither compacted nor overwritten."""
        if not self.begin.index < index <= self.last.index:
            return False
        (entry_range,) = self.locate(index, index)
        return (entry_range.segment, entry_range.offsets[0]) == (segment, offset)

    def finish_replay(self, begin: SnapshotMeta) -> None:
        """End the replay: start the log after `begin`, or after the last installed snapshot if that is newer.

        Raises:
            LogGap: entries after the start of the log are missing.
        """
        if self.begin.index > begin.index:
            begin = self.begin
        first = next((view.first for view in self._views if view.offsets), None)
        if self.last.index < begin.index:
            raise LogGap(
                f"the log ends at entry {self.last.index}, and it was durable up to entry {begin.index} at least"
            )
        if first is None:
            if self.last != EntryId(begin.index, begin.term):
                raise LogGap(f"the entries {begin.index + 1} to {self.last.index} are missing")
        else:
            if first > begin.index + 1:
                raise LogGap(f"the entries {begin.index + 1} to {first - 1} are missing")
            known = begin.index >= first and begin.index not in self._unknown
            if known and self._run_term[bisect_right(self._run_first, begin.index) - 1] != begin.term:
                raise LogGap(f"entry {begin.index} does not have term {begin.term}, at which the log was compacted")
        self.compact(begin)

    def _cut(self, index: Index) -> None:
        """Discard the entries from `index` on."""
        if not self.begin.index < index <= self.last.index:
            raise LogGap(f"entry {index} follows entry {self.last.index}")
        self._unknown = {at for at in self._unknown if at < index}
        for view in self._views:
            if view.offsets and view.last >= index:
                del view.offsets[max(index - view.first, 0) :]
        while self._run_first and self._run_first[-1] >= index:
            self._run_first.pop()
            self._run_term.pop()
        while self.configurations and self.configurations[-1][0] >= index:
            self.configurations.pop()
        before = self.begin.term if index == self.begin.index + 1 else 0
        self.last = EntryId(index - 1, self._run_term[-1] if self._run_term else before)
