"""Opens the WAL: reads what is on disk, lets `recovery_rules` decide, and performs the chosen actions.

Invariants:

- Nothing is modified until the whole log has been read and checked, so a log that is refused is left as it was found.
  The exceptions are that an interrupted creation is restarted and the spare file is removed.
- Readable does not mean durable: after a process crash or a failed fsync, the page cache may show names and pages that
  are not on the disk. So directories are synced, and the hard state and the seal (or the unsealed last batch) are
  rewritten.
- When `open_log` returns, the whole log is durable, and so is the mark of an uncertain log tail.
- Every checksum of every segment is verified, so corruption is found at startup rather than when a peer needs the
  entry. A log with corrupt live entries is not opened; `survey_log` describes it for `raftkv.storage.wal.corrupt_log`.

A crash at any point leaves a directory that the next attempt recovers to the same result.
"""

from collections import deque
from contextlib import suppress

from msgspec import Struct

from raftkv.codec.wal_record import (
    ALIGNMENT,
    BATCH_HEADER_BYTES,
    DATA_OFFSET,
    BatchHeader,
    Damage,
    Record,
    RecordType,
    SegmentHeader,
    encode_wal_batch,
    record_configuration,
    record_entry,
    record_snapshot,
)
from raftkv.errors import Corrupt, DiskFull, InvalidSettings, LogCorrupt, StorageError
from raftkv.raft.types import Entry, EntryId, EntryKind, HardState, Index, SnapshotMeta, Term
from raftkv.storage.disk import Disk, File, TolerantReader
from raftkv.storage.identity import IDENTITY_PATHS, identity_exists
from raftkv.storage.repair_rules import (
    MISSING_LOG_CAUSES,
    RECOVERY_ADVICE,
    CorruptionAction,
    CorruptionFacts,
    DirectoryAction,
    FileStatus,
    SegmentAction,
    TailAction,
    TailFacts,
    UnlistedAction,
    UnlistedFacts,
    decide_corruption,
    decide_directory,
    decide_segment,
    decide_tail,
    decide_unlisted,
)
from raftkv.storage.wal.hard_state import (
    HARD_STATE_PATH,
    HardStateFile,
    HardStateSlot,
    create_hard_state,
    inspect_hard_state,
    open_hard_state,
)
from raftkv.storage.wal.index import LogGap, LogIndex
from raftkv.storage.wal.manifest import Manifest, SegmentEntry, load_manifest, store_manifest
from raftkv.storage.wal.segment import (
    MIN_SEGMENT_BYTES,
    Corruption,
    ScannedBatch,
    SegmentScan,
    Tail,
    check_header,
    cleanup_on_error,
    contains_batch,
    create_segment,
    create_segment_or_small,
    is_blank,
    read_header,
    segment_id,
    segment_path,
)

LOG_DIRECTORY = "wal"
MANIFEST_PATH = "wal/manifest"
SPARE_PATH = "wal/spare"


class WalSettings(Struct, frozen=True, kw_only=True):
    """Settings of the WAL.

    Raises:
        InvalidSettings: a value is out of range. The message names the setting, its value and the rule.
    """

    segment_bytes: int = 64 << 20
    """Length of a segment file. A batch that does not fit gets a longer segment."""
    max_entry_bytes: int = 80 << 20
    """Maximum payload of an entry."""
    tail_bytes: int = 16 << 20
    """Maximum total payload of the newest entries that recovery returns in memory."""
    tail_entries: int = 8192
    """Maximum number of those entries."""
    group: int = 0
    """The Raft group that owns the log."""

    def __post_init__(self) -> None:
        if self.segment_bytes < MIN_SEGMENT_BYTES or self.segment_bytes % DATA_OFFSET:
            raise InvalidSettings(
                f"segment_bytes is {self.segment_bytes}; it must be a multiple of {DATA_OFFSET}, at least "
                f"{MIN_SEGMENT_BYTES}"
            )
        if not 1 <= self.max_entry_bytes <= 1 << 29:
            raise InvalidSettings(f"max_entry_bytes is {self.max_entry_bytes}; it must be in 1 to {1 << 29}")
        for name in ("tail_bytes", "tail_entries"):
            if getattr(self, name) < 1:
                raise InvalidSettings(f"{name} is {getattr(self, name)}; it must be at least 1")
        if not 0 <= self.group < 1 << 32:
            raise InvalidSettings(f"group is {self.group}; it must fit in 32 bits")


class Position(Struct, frozen=True):
    """The write position in the newest segment.

    `number`, `checksum` and `commit` are those of the preceding batch. `sealed` means that it needs no seal.
    """

    offset: int
    number: int
    checksum: int
    commit: Index
    sealed: bool


class CorruptBatch(Struct, frozen=True):
    """A corrupt batch and the id of its segment."""

    segment: int
    batch: ScannedBatch
    corruption: Corruption


class Survey(Struct):
    """The result of reading a whole log without modifying it.

    `files` are open. `corrupt` lists the batches with corrupt live entries. `last` is the largest index that the log
    may have held, including a dropped last batch.
    """

    manifest: Manifest
    files: dict[int, File]
    index: LogIndex
    corrupt: list[CorruptBatch]
    last: Index


class OpenedLog(Struct):
    """A recovered log, ready for `Wal` to append to.

    `skipped_corruption` describes the corruption that was ignored because it affects no live entry.
    """

    hard_state: HardStateFile
    manifest: Manifest
    files: dict[int, File]
    index: LogIndex
    position: Position
    tail: tuple[Entry, ...]
    skipped_corruption: tuple[str, ...] = ()


def open_log(disk: Disk, settings: WalSettings) -> OpenedLog:
    """Open the log of the data directory, or create one if the directory does not belong to a node yet.

    Raises:
        LogCorrupt: live entries are corrupt and can be fetched from peers. The log was not modified.
        Corrupt: durable data is missing or corrupt. The message says what, where, and how to recover.
        DiskFull: there is no space to create or continue the log.
        StorageError: a newer release wrote the log, or the disk failed.
    """
    action = decide_directory(
        identity=identity_exists(disk),
        manifest=_manifest_status(disk),
        hard_state=_hard_state_status(disk),
        used=is_used(disk),
    )
    if action is DirectoryAction.CREATE:
        return _create(disk, settings)
    if action not in (DirectoryAction.OPEN, DirectoryAction.OPEN_NEW):
        _refuse_directory(disk, action)
    disk.sync_directory("")
    disk.sync_directory(LOG_DIRECTORY)
    if disk.exists(SPARE_PATH):
        disk.unlink(SPARE_PATH)  # after a crash it may not be blank on the disk
    files: dict[int, File] = {}
    try:
        return _Replay(disk, settings, files).run()
    except BaseException:
        for file in files.values():
            file.close()
        raise


def survey_log(disk: Disk, settings: WalSettings) -> Survey:
    """Read a log for which `open_log` raised `LogCorrupt`, without modifying it. Other errors are as there."""
    files: dict[int, File] = {}
    try:
        return _Replay(disk, settings, files).survey()
    except BaseException:
        for file in files.values():
            file.close()
        raise


def replace_log(disk: Disk, settings: WalSettings, begin: SnapshotMeta) -> None:
    """Atomically replace a closed log, even its committed entries, with an empty one after `begin`. It is not read.

    Raises:
        StorageError: the disk failed or is full. The call can be repeated.
    """
    old = segment_ids(disk)
    last = EntryId(begin.index, begin.term)
    header = SegmentHeader(settings.group, max(old, default=0) + 1, settings.segment_bytes, 1, 0, last)
    header, file = create_segment_or_small(disk, LOG_DIRECTORY, header, MIN_SEGMENT_BYTES)
    file.close()
    store_manifest(disk, MANIFEST_PATH, Manifest(settings.group, begin, (SegmentEntry(header.id, header.capacity),)))
    paths = [segment_path(LOG_DIRECTORY, id_) for id_ in old]
    with disk.deferred_free(paths):
        for path in paths:
            disk.unlink(path)
        disk.sync_directory(LOG_DIRECTORY)


def _create(disk: Disk, settings: WalSettings) -> OpenedLog:
    """Create an empty log. The order of the steps matters: see `decide_directory`."""
    disk.remove_tree(LOG_DIRECTORY)
    disk.mkdir(LOG_DIRECTORY)
    hard_state = create_hard_state(disk)
    origin = EntryId(0, 0)
    header = SegmentHeader(settings.group, 1, settings.segment_bytes, first_number=1, checksum=0, last=origin)
    file = create_segment(disk, LOG_DIRECTORY, header)
    manifest = Manifest(settings.group, SnapshotMeta(), (SegmentEntry(1, settings.segment_bytes),))
    store_manifest(disk, MANIFEST_PATH, manifest)
    index = LogIndex(SnapshotMeta(), origin)
    index.add_segment(1)
    return OpenedLog(hard_state, manifest, {1: file}, index, Position(DATA_OFFSET, 0, 0, 0, True), ())


def _manifest_status(disk: Disk) -> FileStatus:
    if not disk.exists(MANIFEST_PATH):
        return FileStatus.MISSING
    try:
        load_manifest(disk, MANIFEST_PATH)
    except Corrupt:
        return FileStatus.BAD
    return FileStatus.GOOD


def _hard_state_status(disk: Disk) -> FileStatus:
    found = inspect_hard_state(disk)
    return FileStatus.GOOD if isinstance(found, HardStateSlot) else found


def is_used(disk: Disk) -> bool:
    """Return whether the directory holds a term, a vote or any log data."""
    slot = inspect_hard_state(disk)
    if isinstance(slot, HardStateSlot) and slot.state != HardState():
        return True
    for id_ in segment_ids(disk):
        file = disk.open(segment_path(LOG_DIRECTORY, id_))
        try:
            if any(TolerantReader(file).read_at(DATA_OFFSET, BATCH_HEADER_BYTES)):
                return True
        finally:
            file.close()
    return False


def segment_ids(disk: Disk) -> list[int]:
    """Return the ids of all segment files, whether or not the manifest lists them."""
    names = disk.list(LOG_DIRECTORY) if disk.exists(LOG_DIRECTORY) else []
    return [id_ for id_ in map(segment_id, names) if id_ is not None]


def _refuse_directory(disk: Disk, action: DirectoryAction) -> None:
    match action:
        case DirectoryAction.IDENTITY_LOST:
            raise Corrupt(
                f"{' and '.join(IDENTITY_PATHS)} are missing, and the log of this directory has been used",
                RECOVERY_ADVICE,
            )
        case DirectoryAction.MANIFEST_LOST:
            raise Corrupt(
                f"{MANIFEST_PATH} is missing, and this directory belongs to a node: its log is lost", RECOVERY_ADVICE
            )
        case DirectoryAction.HARD_STATE_LOST:
            raise Corrupt(f"{HARD_STATE_PATH} is missing: the node's term and vote are lost", RECOVERY_ADVICE)
        case DirectoryAction.HARD_STATE_BAD:
            open_hard_state(disk)  # raises an error that describes each slot
        case _:
            load_manifest(disk, MANIFEST_PATH)
    raise Corrupt(f"the data directory is incomplete: {action.value}", RECOVERY_ADVICE)


class _ReadResult(Struct):
    """The result of reading all segments.

    `scan`, `tail`, `action` and `last_batch` refer to the open segment. `unlisted` are the ids of the segment files
    that can be removed.
    """

    scan: SegmentScan
    tail: Tail
    action: TailAction
    last_batch: ScannedBatch | None
    unlisted: list[int]


class _Replay:
    """One attempt to open an existing log."""

    def __init__(self, disk: Disk, settings: WalSettings, files: dict[int, File]) -> None:
        self._disk = disk
        self._settings = settings
        self._files = files
        self._manifest = load_manifest(disk, MANIFEST_PATH)
        self._index = LogIndex(SnapshotMeta(), EntryId(0, 0))
        self._tail: deque[Entry] = deque()
        self._tail_bytes = 0
        self._commit = 0
        self._corrupt_batches: list[CorruptBatch] = []

    def run(self) -> OpenedLog:
        """Recover and open the log."""
        read = self._read()
        corrupt = self._batches_to_repair()
        if corrupt:
            raise self._corruption_error(corrupt[0])
        for file in self._files.values():
            file.sync()  # a repair may have crashed between rewriting a batch and syncing it
        hard_state = open_hard_state(self._disk)
        with suppress(DiskFull):  # leftover files are harmless; see `_next_segment`
            for id_ in read.unlisted:
                self._disk.unlink(segment_path(LOG_DIRECTORY, id_))
            if read.unlisted:
                self._disk.sync_directory(LOG_DIRECTORY)
        self._trim_closed_segments()
        position = self._prepare_tail(read.scan, read.tail, read.action, read.last_batch)
        damages = [(segment_path(LOG_DIRECTORY, bad.segment), bad.corruption.damage) for bad in self._corrupt_batches]
        skipped_corruption = tuple([f"{path} at offset {damage.offset}: {damage.what}" for path, damage in damages])
        return OpenedLog(
            hard_state, self._manifest, self._files, self._index, position, tuple(self._tail), skipped_corruption
        )

    def _trim_closed_segments(self) -> None:
        """On a full disk, free the unused ends of closed segments. A power failure may have undone their truncation."""
        untrimmed = [entry for entry in self._manifest.segments if 0 < entry.end < self._files[entry.id].size()]
        if untrimmed and self._disk.free_space() < self._settings.segment_bytes:
            with suppress(DiskFull):
                for entry in untrimmed:
                    self._files[entry.id].truncate(entry.end)

    def survey(self) -> Survey:
        """Read the log without modifying it."""
        read = self._read()
        last = (
            _uncertain_through(read.scan, read.tail) if read.action is TailAction.UNCERTAIN else self._index.last.index
        )
        return Survey(self._manifest, self._files, self._index, self._batches_to_repair(), last)

    def _read(self) -> _ReadResult:
        """Read and check every segment, without modifying anything. Skipped corrupt batches are evaluated later."""
        if self._manifest.group != self._settings.group:
            raise Corrupt(
                f"{MANIFEST_PATH} belongs to Raft group {self._manifest.group}, not group {self._settings.group}: "
                "this is the data directory of another group"
            )
        scan: SegmentScan | None = None
        last_batch: ScannedBatch | None = None
        for entry in self._manifest.segments:
            scan = self._open_segment(entry, scan)
            last_batch = None
            for batch in scan.batches():
                self._index_batch(entry, batch)
                last_batch = batch
            self._commit = max(self._commit, scan.commit)
            if entry.end:
                self._check_closed(entry, scan)
        if scan is None:
            raise Corrupt(f"{MANIFEST_PATH} lists no segment", RECOVERY_ADVICE)
        tail = scan.tail()
        action = decide_tail(
            TailFacts(
                tail.next, tail.beyond, tail.unwritten_sector, scan.sealed, scan.last.index < self._manifest.begin.index
            )
        )
        if action is TailAction.CORRUPT:
            raise self._corrupt_tail(scan, tail)
        self._finish_index()
        return _ReadResult(scan, tail, action, last_batch, self._removable_unlisted(scan))

    def _batches_to_repair(self) -> list[CorruptBatch]:
        """Return the corrupt batches that contain corrupt live entries."""
        corrupt: list[CorruptBatch] = []
        for bad in self._corrupt_batches:
            live = any(
                found.record is None and self._index.is_live(found.index, bad.segment, found.offset)
                for found in bad.corruption.records
            )
            if decide_corruption(CorruptionFacts(True, True, False, live)) is CorruptionAction.REPAIR:
                corrupt.append(bad)
        return corrupt

    def _corruption_error(self, bad: CorruptBatch) -> LogCorrupt:
        return LogCorrupt(
            _describe_corruption(
                segment_path(LOG_DIRECTORY, bad.segment), bad.corruption.damage, bad.batch.before, bad.batch.head
            ),
            RECOVERY_ADVICE,
        )

    def _open_segment(self, entry: SegmentEntry, before: SegmentScan | None) -> SegmentScan:
        """Open a listed segment and check it against the manifest and the preceding segment."""
        path = segment_path(LOG_DIRECTORY, entry.id)
        exists = self._disk.exists(path)
        if exists:
            self._files[entry.id] = file = self._disk.open(path)
            header = read_header(TolerantReader(file))
            number, checksum, last = (
                (before.number + 1, before.checksum, before.last) if before else (0, 0, EntryId(0, 0))
            )
            expected = SegmentHeader(self._manifest.group, entry.id, entry.capacity, number, checksum, last)
            found = check_header(header, expected, first=before is None)
            size = file.size()
            action = decide_segment(exists=True, long_enough=size >= (entry.end or entry.capacity), header=found)
            if action is SegmentAction.READ and header is not None:
                if before is None:
                    self._index.last = header.last
                self._index.add_segment(entry.id)
                return SegmentScan(
                    file, header, entry.end or entry.capacity, (entry.number, entry.checksum) if entry.end else None
                )
            if action is SegmentAction.OTHER_VERSION:
                version = header.version if header else 0
                raise StorageError(
                    f"{path} has format version {version}: start the version of raftkv that wrote it, or a newer one"
                )
        else:
            action, size = SegmentAction.MISSING, 0
        causes = f". {MISSING_LOG_CAUSES}" if action is SegmentAction.MISSING else ""
        raise Corrupt(
            f"{path}: {action.value.removeprefix('stop: ')} (it has {size} bytes; {entry.end or entry.capacity} are "
            "expected); "
            f"it holds the entries after index {max(self._index.last.index, self._manifest.begin.index)}{causes}",
            RECOVERY_ADVICE,
        )

    def _index_batch(self, entry: SegmentEntry, batch: ScannedBatch) -> None:
        """Add the records of a batch to the index."""
        for located in batch.records:
            self._index_record(entry.id, located.offset, located.record.index, located.record.term, located.record)
        if batch.corruption is not None:
            self._corrupt_batches.append(CorruptBatch(entry.id, batch, batch.corruption))
            for found in batch.corruption.records:
                self._index_record(entry.id, found.offset, found.index, found.term, found.record)

    def _index_record(self, segment: int, offset: int, index: Index, term: Term | None, record: Record | None) -> None:
        """Add one record to the index. `record` is None if the record is corrupt and only its position is known."""
        try:
            if record is not None and record.type == RecordType.RESET:
                self._index.reset(record_snapshot(record))
                self._tail.clear()
                self._tail_bytes = 0
                return
            if term is None:
                self._index.append_unknown(index, offset)
            else:
                self._index.append(index, term, offset)
            if record is not None:
                entry = record_entry(record)
                if entry.kind is EntryKind.CONFIGURATION:
                    self._index.configure(index, record_configuration(record))
                self._cache_entry(entry)
        except (LogGap, ValueError) as error:
            path = segment_path(LOG_DIRECTORY, segment)
            raise Corrupt(
                f"{path} at offset {offset}: entry {index} (term {term}) has valid checksums but is inconsistent: "
                f"{error}",
                RECOVERY_ADVICE,
            ) from error

    def _cache_entry(self, entry: Entry) -> None:
        """Add `entry` to the in-memory tail, and evict the oldest entries that exceed its limits."""
        tail = self._tail
        while tail and tail[-1].index >= entry.index:
            self._tail_bytes -= len(tail.pop().payload)
        tail.append(entry)
        self._tail_bytes += len(entry.payload)
        while tail and (self._tail_bytes > self._settings.tail_bytes or len(tail) > self._settings.tail_entries):
            self._tail_bytes -= len(tail.popleft().payload)

    def _check_closed(self, entry: SegmentEntry, scan: SegmentScan) -> None:
        if (scan.position, scan.number, scan.checksum) == (entry.end, entry.number, entry.checksum):
            return
        raise self._corrupt_tail(scan, scan.tail(), entry)

    def _corrupt_tail(self, scan: SegmentScan, tail: Tail, entry: SegmentEntry | None = None) -> Corrupt:
        path = segment_path(LOG_DIRECTORY, entry.id if entry else self._manifest.segments[-1].id)
        damage = tail.damage or Damage(scan.position, "batches that were written are missing", after=scan.last)
        return Corrupt(_describe_corruption(path, damage, scan.last, tail.head), RECOVERY_ADVICE)

    def _finish_index(self) -> None:
        try:
            self._index.finish_replay(self._manifest.begin)
        except LogGap as error:
            raise Corrupt(f"{LOG_DIRECTORY}: {error}", RECOVERY_ADVICE) from error
        while self._tail and self._tail[0].index <= self._index.begin.index:
            self._tail_bytes -= len(self._tail.popleft().payload)

    def _removable_unlisted(self, scan: SegmentScan) -> list[int]:
        """Return the ids of the unlisted segment files, after checking that each is safe to remove."""
        listed = {entry.id for entry in self._manifest.segments}
        newest = self._manifest.segments[-1].id
        unlisted = [id_ for id_ in segment_ids(self._disk) if id_ not in listed]
        for id_ in unlisted:
            path = segment_path(LOG_DIRECTORY, id_)
            file = self._disk.open(path)
            try:
                content = TolerantReader(file)
                header, size = read_header(content), file.size()
                facts = UnlistedFacts(
                    older=id_ < newest,
                    blank=is_blank(content, DATA_OFFSET, size),
                    copy=header is not None and header.copy,
                    beyond=header is None or contains_batch(content, id_, DATA_OFFSET, size, header.first_number + 1),
                )
            finally:
                file.close()
            if decide_unlisted(facts) is UnlistedAction.CORRUPT:
                raise Corrupt(
                    f"{path} holds batches after number {scan.number}, but {MANIFEST_PATH} does not list it: the "
                    f"manifest is older than the log, so the disk has lost a synced write",
                    RECOVERY_ADVICE,
                )
        return unlisted

    def _prepare_tail(
        self, scan: SegmentScan, tail: Tail, action: TailAction, last_batch: ScannedBatch | None
    ) -> Position:
        """Perform `action` on the tail so that new batches can be appended. Return the write position."""
        if action is TailAction.APPEND:
            if scan.position > DATA_OFFSET:
                # The seal is readable but may not be durable. If it were lost, the next batch would follow a gap of
                # zeroes.
                file = self._files[self._manifest.segments[-1].id]
                file.write_at(
                    scan.position - BATCH_HEADER_BYTES,
                    file.read_at(scan.position - BATCH_HEADER_BYTES, BATCH_HEADER_BYTES),
                )
                file.sync()
            return Position(scan.position, scan.number, scan.checksum, self._committed(), True)
        if action is TailAction.REWRITE and last_batch is not None:
            before = (last_batch.offset, last_batch.head.number - 1, last_batch.head.previous, last_batch.before)
            try:
                return self._next_segment(*before, copy=last_batch, uncertain_through=self._manifest.uncertain_through)
            except DiskFull:
                return self._rewrite_in_place(scan, last_batch)
        uncertain_through = self._manifest.uncertain_through
        if action is TailAction.UNCERTAIN:
            uncertain_through = max(uncertain_through or 0, _uncertain_through(scan, tail))
        return self._next_segment(
            scan.position, scan.number, scan.checksum, scan.last, copy=None, uncertain_through=uncertain_through
        )

    def _next_segment(
        self,
        end: int,
        number: int,
        checksum: int,
        last: EntryId,
        *,
        copy: ScannedBatch | None,
        uncertain_through: Index | None,
    ) -> Position:
        """Close the open segment at `end`, after batch `number`, and continue in a new segment.

        If `copy` is given, the new segment starts with a copy of that batch. Storing the manifest is the atomic commit
        point.
        """
        old = self._manifest.segments[-1]
        records = [located.record for located in copy.records] if copy else []
        needed = DATA_OFFSET + (copy.end - copy.offset if copy else 0) + ALIGNMENT
        needed += -needed % DATA_OFFSET
        capacity = max(self._settings.segment_bytes, needed)
        header = SegmentHeader(self._settings.group, old.id + 1, capacity, number + 1, checksum, last, copy is not None)
        header, file = create_segment_or_small(self._disk, LOG_DIRECTORY, header, needed)
        position = Position(DATA_OFFSET, number, checksum, self._committed(), True)
        moved: list[int] = []
        if copy is not None:
            batch = encode_wal_batch(header.id, DATA_OFFSET, copy.head, records)
            file.write_at(DATA_OFFSET, batch.data)
            file.sync()
            moved = batch.offsets
            position = Position(
                DATA_OFFSET + len(batch.data), copy.head.number, batch.checksum, self._committed(), False
            )
        kept = self._manifest.segments[:-1]
        if end > DATA_OFFSET:
            kept += (SegmentEntry(old.id, old.capacity, end, number, checksum),)
        manifest = Manifest(
            self._manifest.group,
            self._index.begin,
            (*kept, SegmentEntry(header.id, header.capacity)),
            uncertain_through,
        )
        with cleanup_on_error(self._disk, segment_path(LOG_DIRECTORY, header.id), file):
            store_manifest(self._disk, MANIFEST_PATH, manifest)
        self._manifest = manifest
        self._files[header.id] = file
        self._index.add_segment(header.id)
        if copy is not None:
            self._index.move_tail(
                copy.offset, dict(zip([located.offset for located in copy.records], moved, strict=True))
            )
        if end == DATA_OFFSET:
            self._index.drop_segments([old.id])
            self._files.pop(old.id).close()
        # freeing space can itself need space; the manifest is already correct, so leftovers are harmless
        with suppress(DiskFull):
            if end == DATA_OFFSET:
                self._disk.unlink(segment_path(LOG_DIRECTORY, old.id))
                self._disk.sync_directory(LOG_DIRECTORY)
            elif copy is not None:
                self._files[old.id].truncate(end)  # only frees space, so it need not be durable
        return position

    def _rewrite_in_place(self, scan: SegmentScan, last_batch: ScannedBatch) -> Position:
        """Rewrite the last batch in place, because there is no space for a new segment.

        Writing marks the pages dirty again, so the fsync reports whether they really reached the disk. The bytes are
        identical, so a torn write cannot damage what the disk already holds.
        """
        file = self._files[self._manifest.segments[-1].id]
        file.write_at(last_batch.offset, file.read_at(last_batch.offset, last_batch.end - last_batch.offset))
        file.sync()
        return Position(scan.position, scan.number, scan.checksum, self._committed(), False)

    def _committed(self) -> Index:
        """Return the largest index in the log that is known to be committed."""
        return min(max(self._commit, self._index.begin.index), self._index.last.index)


def _uncertain_through(scan: SegmentScan, tail: Tail) -> Index:
    """Return the largest index that the bad last batch may have held."""
    return tail.head.last.index if tail.head else max(scan.last.index + 1, tail.last)


def _describe_corruption(path: str, damage: Damage, before: EntryId, head: BatchHeader | None) -> str:
    """Return the error message for `damage` in the batch that follows entry `before`."""
    if damage.entry is not None:
        which = f"this is entry {damage.entry.index} (term {damage.entry.term})"
    else:
        after = damage.after or before
        which = f"the loss starts after entry {after.index} (term {after.term})"
    if head is not None:
        which += f", in a batch that ends with entry {head.last.index} (term {head.last.term})"
    return (
        f"{path} at offset {damage.offset}: {damage.what}; {which}. The data was durable before it became corrupt, so "
        f"the node may have acknowledged it"
    )
