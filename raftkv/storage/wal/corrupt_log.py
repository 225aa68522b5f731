"""A WAL with corrupt live entries: reading its intact parts, and the operations that repair it.

There are four repairs. Each is atomic or safe to interrupt:

- `repair`: peers supplied the entries. The batch is re-encoded with them, and is written in place only if it has its
  original checksum, which is recorded elsewhere in the log. A crash leaves the batch no more corrupt than before.
- `compact_to`: the local state, or one received from another voter, already includes the corrupt entries. The log is
  compacted up to that state.
- `reset_to`: that state is ahead of the log or conflicts with it. The log is emptied and restarts after the state, as
  on any snapshot installation.
- `truncate_at_corruption`: a leader has every committed entry but cannot supply these. The log is truncated before the
  first corrupt batch, and its tail is marked uncertain up to its former end.

No other part of the log is modified. The log counts as repaired only after `Wal.open` has verified all of it again.
`raftkv.node.repair.log_repair` chooses among the repairs.
"""

import contextlib
from collections.abc import Mapping

from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.codec.wal_record import DATA_OFFSET, Record, SalvagedRecord, SegmentHeader, encode_wal_batch, entry_record
from raftkv.errors import InvariantBroken
from raftkv.raft.types import Configuration, Entry, EntryId, Index, SnapshotMeta, Term
from raftkv.storage.damaged import discard_set_aside
from raftkv.storage.disk import BLOCK_BYTES, DirectoryLock, Disk, File, TolerantReader
from raftkv.storage.wal.hard_state import open_hard_state
from raftkv.storage.wal.manifest import Manifest, SegmentEntry, store_manifest
from raftkv.storage.wal.replay import (
    LOG_DIRECTORY,
    MANIFEST_PATH,
    CorruptBatch,
    Survey,
    WalSettings,
    segment_ids,
    survey_log,
)
from raftkv.storage.wal.segment import (
    MIN_SEGMENT_BYTES,
    ReadAhead,
    cleanup_on_error,
    create_segment_or_small,
    read_entry,
    segment_path,
)
from raftkv.storage.wal.wal import LOCK_PATH

_READ_BYTES = 256 << 10


class CorruptEntry(Struct, frozen=True):
    """A corrupt log entry.

    Attributes:
        term: the entry's term, or None if it is unknown.
        anchor: the last entry of its batch, taken from the valid batch header. By Log Matching (Raft paper, section
            5.3), a log that contains the anchor also contains this entry.
        file, offset: the entry's location. The offset is approximate if the record header is lost.
    """

    index: Index
    term: Term | None
    anchor: EntryId
    file: str
    offset: int


class _BatchToRepair:
    """A batch with corrupt live entries. `corrupt_records` maps each corrupt entry to its record."""

    def __init__(self, bad: CorruptBatch) -> None:
        self.bad = bad
        path = segment_path(LOG_DIRECTORY, bad.segment)
        last = bad.batch.head.last
        self.corrupt_records: dict[CorruptEntry, SalvagedRecord] = {}
        for found in bad.corruption.records:
            if found.record is None:
                self.corrupt_records[CorruptEntry(found.index, found.term, last, path, found.offset)] = found

    def records(self, entries: Mapping[CorruptEntry, Entry]) -> list[Record] | None:
        """Return the batch's records with the corrupt ones replaced from `entries`, or None if one is missing."""
        replaced = {found.offset: entries.get(corrupt) for corrupt, found in self.corrupt_records.items()}
        records: list[Record] = []
        for found in self.bad.corruption.records:
            entry = replaced.get(found.offset)
            if found.record is not None:
                records.append(found.record)
            elif entry is not None:
                records.append(entry_record(entry))
        return records if len(records) == len(self.bad.corruption.records) else None


class CorruptLog:
    """A log for which `Wal.open` raised `LogCorrupt`. Create it with `CorruptLog.open`. Not thread-safe."""

    def __init__(self, disk: Disk, settings: WalSettings, survey: Survey, term: Term, lock: DirectoryLock) -> None:
        self._disk = disk
        self._settings = settings
        self._lock = lock
        self._load(survey)
        self.term = term
        """The node's durable term."""

    @classmethod
    def open(cls, disk: Disk, settings: WalSettings) -> CorruptLog:
        """Lock the directory and read the log. Raises the errors of `Wal.open`, except `LogCorrupt`.

        As at every start, both hard state slots are rewritten: a repair can take long, and corruption must not
        accumulate in the meantime.
        """
        with contextlib.ExitStack() as held:
            lock = disk.lock(LOCK_PATH)
            held.callback(lock.release)
            survey = survey_log(disk, settings)
            for file in survey.files.values():
                held.callback(file.close)
            with contextlib.closing(open_hard_state(disk)) as hard_state:
                term = hard_state.current.term
            log = cls(disk, settings, survey, term, lock)
            held.pop_all()
            return log

    @property
    def needed(self) -> tuple[CorruptEntry, ...]:
        """The corrupt entries of all batches that need repair, in log order. Empty once the log is intact."""
        return self._needed

    @property
    def begin(self) -> SnapshotMeta:
        """The snapshot position after which the log begins."""
        return self._survey.index.begin

    @property
    def last_index(self) -> Index:
        """The index of the last entry."""
        return self._survey.index.last.index

    @property
    def configuration(self) -> Configuration:
        """The newest intact configuration. It has no members if none survives."""
        configurations = self._survey.index.configurations
        return configurations[-1][1] if configurations else self.begin.configuration

    def term_at(self, index: Index) -> Term | None:
        """Return the term at `index`, which may be `begin.index`, or None if it is outside the log or unknown."""
        return None if index in self._unknown_terms else self._survey.index.term_at(index)

    def read(self, first: Index, last: Index, max_bytes: int) -> list[Entry]:
        """Return the intact entries from `first` to `last`, up to `max_bytes` of payload but at least one entry."""
        entries: list[Entry] = []
        index_ = self._survey.index
        first, last = max(first, index_.first), min(last, index_.last.index)
        taken = 0
        for entry_range in index_.locate(first, last) if first <= last else ():
            window = ReadAhead(self._survey.files[entry_range.segment], _READ_BYTES)
            for index, offset in enumerate(entry_range.offsets, start=entry_range.first):
                if index in self._corrupt_indices:
                    continue
                found = read_entry(window, entry_range.segment, offset, index, self._settings.max_entry_bytes)
                if isinstance(found, Entry):
                    taken += len(found.payload)
                    if entries and taken > max_bytes:
                        return entries
                    entries.append(found)
        return entries

    def accepts(self, corrupt: CorruptEntry, entry: Entry) -> bool:
        """Return whether `entry` matches everything still known about `corrupt`. `repair` does the full check."""
        if entry.index != corrupt.index or corrupt.term not in (None, entry.term):
            return False
        header = next(
            (batch.corrupt_records[corrupt].header for batch in self._batches if corrupt in batch.corrupt_records), None
        )
        if header is None:
            return True
        known = (header.kind, header.length, header.payload_crc)
        return known == (entry.kind, len(entry.payload), crc32c(entry.payload))

    def repair(self, entries: Mapping[CorruptEntry, Entry]) -> list[CorruptEntry]:
        """Durably rewrite every batch for which `entries` supplies all corrupt entries.

        Returns:
            The entries of the batches that failed verification against the original checksum. Those batches were not
            modified.

        Raises:
            StorageError: the data may or may not be durable. Reopen the log in a new process.
        """
        rejected: list[CorruptEntry] = []
        repaired = False
        for batch in self._batches:
            records = batch.records(entries)
            if records is None:
                continue
            if self._write(batch.bad, records):
                repaired = True
            else:
                rejected += batch.corrupt_records
        if repaired:
            self._reload()
        return rejected

    def _write(self, bad: CorruptBatch, records: list[Record]) -> bool:
        """Overwrite `bad` with `records` if they reproduce the original batch. Return whether they did."""
        batch = bad.batch
        encoded = encode_wal_batch(bad.segment, batch.offset, batch.head, records)
        if encoded.checksum != batch.checksum or len(encoded.data) != batch.end - batch.offset:
            return False
        file = self._survey.files[bad.segment]
        file.write_at(batch.offset, encoded.data + self._block_padding(bad, file))
        file.sync()
        return True

    def _block_padding(self, bad: CorruptBatch, file: File) -> bytes:
        """Return the padding to write after `bad` if it is the last batch of a closed segment.

        A disk can overwrite an unreadable block only as a whole.
        """
        end = bad.batch.end
        last = TolerantReader(file)
        last.read_at(end - 1, 1)
        recorded = any(listed.id == bad.segment and listed.end == end for listed in self._survey.manifest.segments)
        return bytes(-end % BLOCK_BYTES) if recorded and not last.all_readable else b""

    def compact_to(self, meta: SnapshotMeta) -> None:
        """Compact the log up to `meta`, which the state must already include.

        Does nothing if the log already begins there or later, or does not contain that entry.

        Raises:
            DiskFull: there is no space for the manifest. Nothing has changed.
            StorageError: the change may or may not be durable.
        """
        if meta.index <= self.begin.index or self.term_at(meta.index) != meta.term:
            return
        manifest = self._survey.manifest
        store_manifest(
            self._disk, MANIFEST_PATH, Manifest(manifest.group, meta, manifest.segments, manifest.uncertain_through)
        )
        self._reload()

    def truncate_at_corruption(self) -> None:
        """Truncate the log before the first corrupt batch, and mark its tail uncertain up to its former end.

        Raises:
            DiskFull: there is no space for a small segment and the manifest. Nothing has changed.
            StorageError: the change may or may not be durable.
        """
        if not self._batches:
            raise InvariantBroken("the log is intact and must not be truncated")
        manifest, bad = self._survey.manifest, self._batches[0].bad
        batch = bad.batch
        begin, last = self.begin, batch.before
        kept = tuple(segment for segment in manifest.segments if segment.id < bad.segment)
        ended = next(segment for segment in manifest.segments if segment.id == bad.segment)
        if batch.offset > DATA_OFFSET:
            kept += (SegmentEntry(ended.id, ended.capacity, batch.offset, batch.head.number - 1, batch.head.previous),)
        first = min([found.index for found in bad.corruption.records], default=last.index + 1)
        # the entries that this batch overwrote were removed with their segments, or conflict with `begin`
        if first <= begin.index + 1 or not kept:
            kept, last = (), EntryId(begin.index, begin.term)
        self._continue_in_new_segment(
            kept, begin, last, max(manifest.uncertain_through or 0, self.last_index, self._survey.last)
        )

    def reset_to(self, meta: SnapshotMeta) -> None:
        """Discard all entries and restart the log after `meta`, the state's position. An uncertain tail stays so.

        Raises:
            DiskFull: there is no space for a small segment and the manifest. Nothing has changed.
            StorageError: the change may or may not be durable.
        """
        if not self._batches:
            raise InvariantBroken("the log is intact and must not be reset by a repair")
        uncertain_through = self._survey.manifest.uncertain_through
        if self._survey.last > self.last_index:
            uncertain_through = max(uncertain_through or 0, self._survey.last)
        self._continue_in_new_segment((), meta, EntryId(meta.index, meta.term), uncertain_through)

    def _continue_in_new_segment(
        self, kept: tuple[SegmentEntry, ...], begin: SnapshotMeta, last: EntryId, uncertain_through: Index | None
    ) -> None:
        """Continue after entry `last` in a new segment that follows `kept`. Storing the manifest commits this."""
        manifest, first = self._survey.manifest, self._batches[0].bad.batch
        header = SegmentHeader(
            manifest.group,
            max(segment_ids(self._disk)) + 1,
            self._settings.segment_bytes,
            first.head.number,
            first.head.previous,
            last,
        )
        header, file = create_segment_or_small(self._disk, LOG_DIRECTORY, header, MIN_SEGMENT_BYTES)
        listed = (*kept, SegmentEntry(header.id, header.capacity))
        with cleanup_on_error(self._disk, segment_path(LOG_DIRECTORY, header.id), file):
            store_manifest(self._disk, MANIFEST_PATH, Manifest(manifest.group, begin, listed, uncertain_through))
        file.close()
        self._reload()

    def discard_damaged_state(self) -> bool:
        """Delete a damaged state that was set aside, to free its space. Return whether there was one.

        Raises:
            StorageError: it could not be removed completely.
        """
        return discard_set_aside(self._disk)

    def close(self) -> None:
        """Close the files and unlock the directory. Idempotent."""
        for file in self._survey.files.values():
            file.close()
        self._lock.release()

    def _reload(self) -> None:
        for file in self._survey.files.values():
            file.close()
        self._load(survey_log(self._disk, self._settings))

    def _load(self, survey: Survey) -> None:
        self._survey = survey
        self._batches = [_BatchToRepair(bad) for bad in survey.corrupt]
        self._needed = tuple(corrupt for batch in self._batches for corrupt in batch.corrupt_records)
        live = [
            corrupt
            for batch in self._batches
            for corrupt, found in batch.corrupt_records.items()
            if survey.index.is_live(found.index, batch.bad.segment, found.offset)
        ]
        self._corrupt_indices = {corrupt.index for corrupt in live}
        self._unknown_terms = {corrupt.index for corrupt in live if corrupt.term is None}
