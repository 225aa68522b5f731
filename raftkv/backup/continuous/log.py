"""A *log*: the log segments of one epoch of a cluster, and its scheduled backups, which are the *bases* of a replay.

::

    CLUSTER-log-ID-UNIQUE/header
    CLUSTER-log-ID-UNIQUE/PERIOD/CLOCK-AFTER-LAST-ID-PARENT
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from raftkv.backup.continuous.header import (
    HEADER_FILE,
    MAX_HEADER_BYTES,
    Ancestor,
    Header,
    decode_header,
    encode_header,
)
from raftkv.backup.continuous.log_segments import (
    ROOT,
    Content,
    DamagedLogSegment,
    Keys,
    LogSegment,
    LogSegmentCodec,
    OtherKey,
    TornLogSegment,
    is_torn,
    new_segment,
    parse_name,
    read_framed,
)
from raftkv.backup.continuous.parallel import in_parallel
from raftkv.backup.full.archive import SCHEDULED_NAME, Backup
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.pages import DATA_FILE
from raftkv.backup.full.retention import name_of, time_in_name
from raftkv.backup.stores.location import FileTooLarge, Location, check_exists, is_archived, reported
from raftkv.errors import BackupError
from raftkv.support.slots import HOME

PERIOD_MS: Final = 600_000
"""The segments of this long share a directory. At one a second, S3 lists them in one request."""


def directory_of(segment: LogSegment, log: Location) -> Location:
    """Return the directory that holds `segment`."""
    return log.child(str(segment.clock_ms // PERIOD_MS))


def download(log: Location, segment: LogSegment) -> bytes:
    """Return the file of `segment`. Raises `DamagedLogSegment` if there is none, and otherwise `BackupError`."""
    directory = directory_of(segment, log)
    with reported(directory, f"read {segment} in"):
        try:
            with directory.read(str(segment)) as file:
                return read_framed(file)
        except FileNotFoundError:
            raise DamagedLogSegment(f"the log segment {directory}/{segment} is missing") from None


def _segments_among(names: Iterable[str]) -> list[LogSegment]:
    return sorted(filter(None, map(parse_name, names)), key=lambda segment: (segment.order, segment), reverse=True)


def _sizes_in(log: Location, period: int) -> dict[str, int]:
    directory = log.child(str(period))
    with reported(directory, "list"):
        return directory.sizes()


class Log:
    """The log `name` in the destination `root`. It lists each directory once, so it does not see later segments.

    All methods block, and raise `BackupError`. `catalog` sets `header` and `bases`. `keys` saves deriving them again.

    Attributes:
        archived: the store's error for each archived header, segment and manifest that has been met, by name.
    """

    def __init__(self, root: Location, name: str, passphrase: bytes | None, keys: Keys | None = None) -> None:
        self.root = root
        self.name = name
        self.location = root.child(name)
        self.passphrase = passphrase
        self.header: Header | None = None
        self.bases: list[Source] = []
        self.archived: dict[str, str] = {}
        self._codec = LogSegmentCodec(name, keys or Keys(passphrase))
        self._periods: list[int] | None = None
        self._listed: dict[int, list[LogSegment]] = {}
        self._torn: dict[LogSegment, bool] = {}
        self._made_period: int | None = None

    # Reading.

    def adopt(self, other: Log) -> None:
        """Take what `other` has read of the same log, through another connection."""
        self.header, self._periods, self._listed = other.header, other._periods, other._listed
        self.archived |= other.archived

    @contextmanager
    def unless_archived(self, name: str | LogSegment) -> Iterator[None]:
        """Skip the rest of a block that reads the file `name`, if the store has archived that file."""
        try:
            yield
        except BackupError as error:
            if not is_archived(error):
                raise
            self.archived[str(name)] = str(error)

    def _archived_backup_times(self) -> list[str]:
        return [found["time"] for found in map(SCHEDULED_NAME.fullmatch, self.archived) if found]

    def periods(self) -> list[int]:
        """Return the numbers of the directories, newest first."""
        if self._periods is None:
            with reported(self.location, "list"):
                names = self.location.names()
            self._periods = sorted({int(name) for name in names if name.isdecimal()}, reverse=True)
        return self._periods

    def segments_in(self, period: int) -> list[LogSegment]:
        """Return the segments of one directory, newest first."""
        if period not in self._listed:
            directory = self.location.child(str(period))
            with reported(directory, "list"):
                self._listed[period] = _segments_among(directory.names())
        return self._listed[period]

    def list_all(self) -> Iterator[int]:
        """List all directories now, several at once. Yield the bytes in each."""
        for period, sizes in zip(self.periods(), in_parallel(self.location, _sizes_in, self.periods()), strict=True):
            self._listed[period] = _segments_among(sizes)
            yield sum(sizes.values())

    def newest_first(self, not_after_ms: int | None = None) -> Iterator[LogSegment]:
        """Yield the segments up to a time on the log's clock. A directory is listed only when it is reached."""
        for period in self.periods():
            if not_after_ms is None:
                yield from self.segments_in(period)
            elif period <= not_after_ms // PERIOD_MS:
                yield from (segment for segment in self.segments_in(period) if segment.clock_ms <= not_after_ms)

    def oldest_first(self, after_ms: int) -> Iterator[LogSegment]:
        """Yield the segments that end later than a time on the log's clock."""
        for period in reversed(self.periods()):
            if period >= after_ms // PERIOD_MS:
                yield from (segment for segment in reversed(self.segments_in(period)) if segment.clock_ms > after_ms)

    def newest(self) -> LogSegment | None:
        """Return the newest segment, which may be damaged."""
        return next(self.newest_first(), None)

    def has(self, segment: LogSegment) -> bool:
        """Return whether the file of `segment` exists now, without downloading it."""
        directory = directory_of(segment, self.location)
        with reported(directory, f"read {segment} in"), suppress(FileNotFoundError), directory.read(str(segment)):
            return True
        return False

    def is_torn(self, segment: LogSegment) -> bool:
        """Return whether the upload of `segment` was interrupted, or is still running."""
        if segment not in self._torn:
            with self.unless_archived(segment):  # a store that archives shows only complete uploads
                self._torn[segment] = is_torn(download(self.location, segment))
        return self._torn.setdefault(segment, False)

    def has_torn_end(self) -> bool:
        """Return whether the newest segment was torn when it was read."""
        return (newest := self.newest()) is not None and self._torn.get(newest, False)

    def read(self, segment: LogSegment) -> Content:
        """Return the checked content of `segment`."""
        return self.decode(segment, download(self.location, segment))

    def decode(self, segment: LogSegment, data: bytes) -> Content:
        """Like `LogSegmentCodec.decode`, with errors that name the file."""
        try:
            return self._codec.decode(segment, data)
        except BackupError as error:
            self._torn[segment] = isinstance(error, TornLogSegment)
            raise type(error)(
                f"cannot use the log segment {directory_of(segment, self.location)}/{segment}: {error}"
            ) from error

    def read_header(self) -> Header | None:
        """Return the header, or None if it is missing or damaged."""
        return decode_header(self._header_file() or b"")

    def _header_file(self) -> bytes | None:
        with reported(self.location, f"read {HEADER_FILE} in"):
            try:
                return self.location.get(HEADER_FILE, MAX_HEADER_BYTES)
            except FileNotFoundError:
                return None
            except FileTooLarge:
                return b""

    def has_data_of(self, base: Source) -> bool:
        """Return whether the data file of a full backup exists."""
        directory = self.root.child(name_of(base))
        with reported(directory, "list"):
            return DATA_FILE in directory.names()

    def open_base(self, base: Source) -> Backup:
        """Return one of the full backups."""
        return Backup(self.root.child(name_of(base)), self.passphrase)

    @property
    def source(self) -> Source | None:
        """The latest description of the cluster."""
        known = self.bases if self.header is None else [*self.bases, self.header.source]
        return max(known, key=lambda source: source.created_ms, default=None)

    @property
    def group(self) -> str:
        """The name of the log's group. An unsharded cluster becomes the home group."""
        source = self.source
        return source.shards.group if source and source.shards else HOME

    def is_empty(self) -> bool:
        """Return whether there is no full backup, and no segment other than interrupted first uploads."""
        return not (self.bases or self._archived_backup_times()) and all(
            (segment.parent == ROOT or self.header is None) and self.is_torn(segment) for segment in self.newest_first()
        )

    def claim(self) -> str:
        """Return the claim of the log's writer; empty without `take_over`."""
        if (source := self.source) is not None:
            return source.claim or ""
        for segment in self.newest_first():
            with suppress(DamagedLogSegment):
                with suppress(OtherKey), self.unless_archived(segment):
                    return self.read(segment).claim or ""
                break
        return ""

    # The line of descent.

    @property
    def ancestors(self) -> tuple[Ancestor, ...]:
        """The logs from which this one descends, latest first."""
        return () if self.header is None else self.header.ancestors

    @property
    def is_rollback(self) -> bool:
        """Whether a rollback has made the log, which then has one full backup and no segments."""
        return self.header is not None and self.header.rolled_back_to_ms is not None

    def as_ancestor(self) -> Ancestor:
        """Return how far the log reaches."""
        clock_ms, last = (0, 0) if (newest := self.newest()) is None else newest.order
        return Ancestor(self.name, (clock_ms, last), max([last, *(base.index for base in self.bases)]))

    def reach(self) -> Ancestor:
        """Like `as_ancestor`. A torn segment at the end does not count, because its upload may still be running."""
        intact = next((segment for segment in self.newest_first() if not self.is_torn(segment)), None)
        reach = replace(self.as_ancestor(), claim=self.claim() or None)
        if intact == self.newest():
            return reach
        index = max([intact.last if intact else 0, *(base.index for base in self.bases)])
        return replace(reach, intact_index=index)

    def ended_ms(self) -> int | None:
        """Return the Unix time of the last write, or None if that is not known. The log's passphrase may be another."""
        newest = self.newest()
        times = [base.created_ms for base in self.bases if newest is None or base.index > newest.last]
        if newest is None:
            return max(times, default=None)
        offsets = [base.created_ms - base.clock_ms for base in self.bases[:1] if base.clock_ms]
        with suppress(DamagedLogSegment, OtherKey), self.unless_archived(newest):
            offsets = [self.read(newest).offset_ms]
        return max([newest.clock_ms + offsets[0], *times]) if offsets else None

    def has_grown_since(self, then: Ancestor) -> bool:
        """Return whether the cluster has written on after a restore saw its log."""
        now = self.as_ancestor()
        if now.newest > then.newest or now.index > then.index:
            return True
        if then.restored_us and any(time > time_in_name(then.restored_at_ms) for time in self._archived_backup_times()):
            return True
        if (intact := then.intact_index) is None:
            return False
        later = takewhile(lambda segment: segment.last > intact, self.newest_first())
        has_backup = any(base.index > intact and (base.clock_ms or 0) >= then.newest[0] for base in self.bases)
        return has_backup or not all(map(self.is_torn, later))

    # Writing.

    def write_header(self, header: Header) -> bool:
        """Store `header`, unless an intact one is there that knows as much. Return whether there was no such file."""
        data = self._header_file()
        found = decode_header(data or b"")
        if found is None or (header.ancestors and not found.ancestors):
            with reported(self.location, "write to"):
                try:
                    self._create_header(header)
                except FileExistsError:  # other stores overwrite, and need no right to delete
                    self.location.delete(HEADER_FILE)
                    self._create_header(header)
        return data is None

    def _create_header(self, header: Header) -> None:
        with self.location.create(HEADER_FILE) as file:
            file.write(encode_header(header))

    def add(self, parent: str, content: Content) -> LogSegment:
        """Write the segment that continues `parent`."""
        segment = new_segment(parent, content)
        data, directory = self._codec.encode(segment, content), directory_of(segment, self.location)
        try:
            with reported(directory, "write to"):
                if self._made_period == segment.clock_ms // PERIOD_MS:
                    directory.put(str(segment), data)
                else:
                    check_exists(self.root)
                    with directory.create(str(segment)) as file:
                        file.write(data)
        except BackupError:
            self._delete_if_torn(segment)
            raise
        self._made_period = segment.clock_ms // PERIOD_MS
        return segment

    def _delete_if_torn(self, segment: LogSegment) -> None:
        """An upload can fail and yet be complete. Another leader may then have continued it already."""
        with suppress(BackupError), reported(self.location, "delete in"):
            if self.is_torn(segment):
                directory_of(segment, self.location).delete(str(segment))
