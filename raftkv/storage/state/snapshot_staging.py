"""The staging area in which a snapshot from a peer is assembled, verified and made durable.

::

    part-<name>/OFFER       the snapshot's name, log position and list of files
    part-<name>/PROGRESS    the byte ranges received so far, each with a checksum
    part-<name>/data/       the files

`finish` succeeds only when every file matches the offered checksum and is durable. An interrupted transfer resumes:
received data survives a restart, and files that a newer checkpoint shares with an older one are not fetched again. A
range in PROGRESS is trusted only if the data still matches its checksum.

After a disk error, no staged data is trusted: the page cache may show data that is not on the disk, and a second fsync
would succeed without writing it. A staging area without OFFER is invalid, so OFFER is removed before the first data
file is synced, and after any other disk error.

`raftkv.storage.state.directory` decides which snapshot is staged, and installs it. The replica fetches the data.
"""

import contextlib
import re
import struct
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.codec.peer_messages import FileInfo
from raftkv.errors import Corrupt, DiskFull, ProtocolError, StorageError, Unavailable, Unreadable
from raftkv.raft.types import SnapshotMeta
from raftkv.storage.disk import Disk, File, read_file, replace_file

OFFER_MAGIC: Final = b"RKVOFFER"
OFFER_VERSION: Final = 1
MAX_OFFER_BYTES: Final = 64 << 20
MAX_PROGRESS_BYTES: Final = 64 << 20
MAX_FILES: Final = 100_000
READ_BYTES: Final = 1 << 20

_NAME: Final = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,127}")
_PROGRESS: Final = struct.Struct("<IQQI")


class Offer(Struct, frozen=True, array_like=True):
    """The content of OFFER."""

    name: str
    meta: SnapshotMeta
    files: tuple[FileInfo, ...]


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Offer)


class Staging:
    """A snapshot that is being received. `write` may be called from several threads at once.

    Args:
        disk, path: the staging directory, which may hold data from an earlier attempt.
        offer: the snapshot to receive.
        on_progress: called repeatedly during a long operation, on its thread, to show that the disk is not hung.
    """

    def __init__(self, disk: Disk, path: str, offer: Offer, on_progress: Callable[[], None]) -> None:
        self.path = path
        self.offer = offer
        self.finished = False
        self._disk = disk
        self._on_progress = on_progress
        self._lock = threading.Lock()
        self._closed = False
        self._superseded = False
        self._arrived: list[list[tuple[int, int]]] = [[] for _ in offer.files]
        self._progress = _open_or_create(disk, f"{path}/PROGRESS")
        self._progress_bytes = 0
        self._load_progress()

    def missing(self) -> Sequence[tuple[int, int, int]]:
        """Return the ranges still to be received, as (file number, offset, size)."""
        with self._lock:
            return [
                (number, start, end - start)
                for number, info in enumerate(self.offer.files)
                for start, end in _gaps(self._arrived[number], info.size)
            ]

    def write(self, file: int, offset: int, data: bytes) -> None:
        """Store a chunk. Blocks.

        Raises:
            ProtocolError: the chunk lies outside the snapshot's files.
            DiskFull: there is no space. The data received so far is kept.
            Unavailable: the staging area is closed.
            StorageError: the disk failed. The staged data will not be reused.
        """
        if (
            not 0 <= file < len(self.offer.files)
            or not 0 <= offset <= offset + len(data) <= self.offer.files[file].size
        ):
            raise ProtocolError(
                f"a chunk for file {file} at {offset} does not belong to the snapshot {self.offer.name}"
            )
        with self._lock:
            self._check_open()
            with invalidate_on_error(self._disk, self.path):
                with contextlib.closing(self._open_data(file)) as handle:
                    handle.write_at(offset, data)
                self._record_progress(file, offset, len(data), crc32c(data))

    def finish(self) -> None:
        """Verify every file against its checksum and make it durable. Blocks.

        Afterwards, the staging area can only be installed or discarded.

        Raises:
            Corrupt: a file is incomplete or differs from the offer. The next transfer fetches that file again.
            Unavailable: the staging area is closed.
            DiskFull: there is no space to sync the files. The next transfer fetches everything again.
            StorageError: the disk failed. The staged data will not be reused.
        """
        with self._lock:
            self._check_open()
            with invalidate_on_error(self._disk, self.path):
                for number, info in enumerate(self.offer.files):
                    with contextlib.closing(self._open_data(number)) as handle:
                        self._verify(number, info, handle)
            self._closed = True
            _invalidate(self._disk, self.path)
            for number in range(len(self.offer.files)):
                with contextlib.closing(self._open_data(number)) as handle:
                    handle.sync()
                self._on_progress()
            self._disk.sync_directory(f"{self.path}/data")
            self.finished = True

    def adopt(self, number: int, source: str) -> None:
        """Move the complete file at `source` here as file `number`. Its name, size and checksum must match."""
        with self._lock:
            info = self.offer.files[number]
            target = self._data_path(number)
            if not self._disk.exists(target):
                self._disk.rename(source, target)
                self._record_progress(number, 0, info.size, info.crc)

    def close(self) -> None:
        """Refuse further writes. The data received so far stays on disk. Idempotent."""
        with self._lock:
            self._closed = True
            self._progress.close()

    def supersede(self) -> None:
        """Close the staging area and give up its directory, which a new transfer of the same snapshot may reuse."""
        with self._lock:
            self._superseded = self._closed = True
            self._progress.close()

    def discard(self) -> None:
        """Remove the staging area from disk, unless it was superseded. Blocks. Idempotent."""
        with self._lock:
            self._closed = True
            self._progress.close()
            if not self._superseded:
                self._disk.remove_tree(self.path)

    def complete(self) -> Iterator[tuple[FileInfo, str]]:
        """Yield each completely received file and its path."""
        for number, info in enumerate(self.offer.files):
            if info.size and self._arrived[number] == [(0, info.size)]:
                yield info, self._data_path(number)

    def _verify(self, number: int, info: FileInfo, handle: File) -> None:
        with contextlib.suppress(Unreadable):
            if handle.size() == info.size and checksum(handle, 0, info.size, self._on_progress) == info.crc:
                return
        self._empty(number, handle)
        raise Corrupt(f"{self._data_path(number)} differs from what was offered; it will be fetched again")

    def _empty(self, number: int, handle: File) -> None:
        """Truncate a file, so that none of it is trusted after a restart and its unreadable blocks are released."""
        handle.truncate(0)
        self._arrived[number] = []

    def _record_progress(self, file: int, offset: int, size: int, crc: int) -> None:
        self._progress.write_at(self._progress_bytes, _PROGRESS.pack(file, offset, size, crc))
        self._progress_bytes += _PROGRESS.size
        self._arrived[file] = _merge(self._arrived[file], offset, offset + size)

    def _load_progress(self) -> None:
        """Load the ranges in PROGRESS whose data matches their checksums; a power loss may have lost some.

        A file with an unreadable block is fetched again, and so are all files if PROGRESS itself is unreadable.
        """
        try:
            noted = self._progress.read_at(0, min(self._progress.size(), MAX_PROGRESS_BYTES))
        except Unreadable:
            self._progress.truncate(0)
            noted = b""
        complete = len(noted) - len(noted) % _PROGRESS.size
        for file, offset, size, crc in _PROGRESS.iter_unpack(noted[:complete]):
            if (
                file < len(self.offer.files)
                and offset + size <= self.offer.files[file].size
                and self._holds(file, offset, size, crc)
            ):
                self._arrived[file] = _merge(self._arrived[file], offset, offset + size)
        self._progress_bytes = complete

    def _holds(self, file: int, offset: int, size: int, crc: int) -> bool:
        if not self._disk.exists(self._data_path(file)):
            return False
        with contextlib.closing(self._open_data(file)) as handle:
            try:
                return handle.size() >= offset + size and checksum(handle, offset, size, self._on_progress) == crc
            except Unreadable:
                self._empty(file, handle)
                return False

    def _open_data(self, number: int) -> File:
        return _open_or_create(self._disk, self._data_path(number))

    def _data_path(self, number: int) -> str:
        return f"{self.path}/data/{self.offer.files[number].name}"

    def _check_open(self) -> None:
        if self._closed:
            raise Unavailable(f"the snapshot {self.offer.name} is no longer being received")


def check_offer(offer: Offer) -> None:
    names = [info.name for info in offer.files]
    if not all(_NAME.fullmatch(name) for name in (offer.name, *names)) or len(names) > MAX_FILES:
        raise ProtocolError("a snapshot was offered with invalid names or too many files")
    if len({name.lower() for name in names}) != len(names):
        raise ProtocolError(f"the snapshot {offer.name} was offered with the same file twice")
    if any(info.size < 0 for info in offer.files):
        raise ProtocolError(f"the snapshot {offer.name} was offered with a file of negative size")


def store_offer(disk: Disk, path: str, offer: Offer) -> None:
    """Durably mark the directory `path` as the staging area of `offer`."""
    replace_file(disk, f"{path}/OFFER", wrap(OFFER_MAGIC, OFFER_VERSION, _encoder.encode(offer)))


def load_offer(disk: Disk, path: str) -> Offer | None:
    """Return the offer of the staging area at `path`, or None if the area is unusable."""
    file = f"{path}/OFFER"
    if not disk.exists(file) or not disk.exists(f"{path}/data"):
        return None
    try:
        offer = _decoder.decode(unwrap(OFFER_MAGIC, OFFER_VERSION, read_file(disk, file, MAX_OFFER_BYTES)))
        check_offer(offer)
    except Damaged, Unreadable, ValueError, RecursionError, UnknownVersion, Corrupt, ProtocolError:
        return None
    return offer


def _invalidate(disk: Disk, path: str) -> None:
    """Remove OFFER, so that neither this process nor the next reuses the staging area at `path`.

    The removal need not be durable: after a power loss, all data is read from the disk itself and can be verified.
    """
    if disk.exists(f"{path}/OFFER"):
        disk.unlink(f"{path}/OFFER")


@contextlib.contextmanager
def invalidate_on_error(disk: Disk, path: str) -> Iterator[None]:
    """Invalidate the staging area at `path` on a disk error in the block, since its content is then unknown.

    `DiskFull` and a checksum mismatch do not invalidate it.
    """
    try:
        yield
    except DiskFull, Corrupt:
        raise
    except StorageError:
        with contextlib.suppress(StorageError):  # the first error stops the node anyway
            _invalidate(disk, path)
        raise


def reuse_files(disk: Disk, path: str, staging: Staging, on_progress: Callable[[], None]) -> None:
    """Move the complete files of the staging area at `path` that `staging` also needs into `staging`."""
    offer = load_offer(disk, path)
    if offer is None:
        return
    wanted = {info: number for number, info in enumerate(staging.offer.files)}
    other = Staging(disk, path, offer, on_progress)
    other.close()
    for info, source in other.complete():
        if info in wanted:
            staging.adopt(wanted[info], source)


def _open_or_create(disk: Disk, path: str) -> File:
    return disk.open(path) if disk.exists(path) else disk.create(path)


def ignore_progress() -> None:
    """The default progress callback, which does nothing."""


def checksum(file: File, offset: int, size: int, on_progress: Callable[[], None] = ignore_progress) -> int:
    """Return the CRC-32C of a range of `file`, calling `on_progress` after each read."""
    crc = 0
    while size > 0:
        data = file.read_at(offset, min(size, READ_BYTES))
        if not data:
            break
        crc = crc32c(data, crc)
        on_progress()
        offset += len(data)
        size -= len(data)
    return crc


def _merge(arrived: list[tuple[int, int]], start: int, end: int) -> list[tuple[int, int]]:
    """Add the range (start, end) to a sorted list of disjoint ranges, merging those that touch it."""
    apart = [(low, high) for low, high in arrived if high < start or low > end]
    for low, high in arrived:
        if high >= start and low <= end:
            start, end = min(start, low), max(end, high)
    return sorted([*apart, (start, end)])


def _gaps(arrived: list[tuple[int, int]], size: int) -> Iterator[tuple[int, int]]:
    """Yield the ranges between 0 and `size` that `arrived` does not cover."""
    place = 0
    for low, high in arrived:
        if place < low:
            yield place, low
        place = high
    if place < size:
        yield place, size
