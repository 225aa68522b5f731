"""A model of the state store for tests and simulation. It guarantees what RocksDB guarantees, and no more.

Rows are kept in memory, and flushed rows in one file on a `Disk`, so the code that manages RocksDB's directories also
manages the model's. A crash loses a suffix of the unflushed batches: possibly none, because RocksDB also flushes on its
own, and possibly all, but never a batch in the middle. The model can also refuse writes, as RocksDB does under load.

Its costs grow with the number of rows, so it is unfit for production.
"""

import bisect
import contextlib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import PurePath
from random import Random
from typing import Final

import msgspec

from raftkv.codec.checksum import crc32c
from raftkv.errors import Busy, DiskFull, StateDamaged, StorageError, Unreadable
from raftkv.kv.rows.encoding import STATE_ROW
from raftkv.kv.rows.store import Ranges, Writes
from raftkv.storage.disk import Disk, read_file, replace_file

ROWS_FILE: Final = "ROWS"
MAX_FILE_BYTES: Final = 1 << 30

_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(dict[bytes, bytes])


class ModelView:
    """A point-in-time view of the rows."""

    def __init__(self, rows: dict[bytes, bytes], keys: list[bytes]) -> None:
        self._rows = rows
        self._keys = keys
        self._closed = False

    def get(self, key: bytes) -> bytes | None:
        self._check()
        return self._rows.get(key)

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        self._check()
        keys = self._keys[bisect.bisect_left(self._keys, start) : bisect.bisect_left(self._keys, end)]
        if backwards:
            keys.reverse()
        return iter([(key, self._rows[key]) for key in keys[:limit]])

    def count(self, start: bytes, end: bytes) -> int:
        self._check()
        return max(bisect.bisect_left(self._keys, end) - bisect.bisect_left(self._keys, start), 0)

    def close(self) -> None:
        self._closed = True

    def _check(self) -> None:
        if self._closed:
            raise StorageError("the rows were used after they were closed")


class ModelStore(ModelView):
    """The model store.

    Args:
        disk: The disk that holds the flushed rows.
        path: The store's directory, which is created if it is missing.
        rng: If given, the store flushes on its own at random, and may refuse writes.
        refusals: The fraction of writes that are refused with `Busy`.

    Raises:
        StateDamaged: The store's file is corrupt.
    """

    def __init__(self, disk: Disk, path: str, rng: Random | None = None, refusals: float = 0.0) -> None:
        self._disk = disk
        self._path = path
        self._rng = rng
        self._refusals = refusals
        disk.mkdir(path)
        disk.sync_directory(
            path
        )  # RocksDB also syncs its directory at each start, for its new manifest. A name in it may not be durable yet.
        self._flushed = _load(disk, f"{path}/{ROWS_FILE}")
        self._unflushed: list[tuple[Writes, tuple[tuple[bytes, bytes], ...]]] = []
        super().__init__(dict(self._flushed), sorted(self._flushed))

    def write(self, writes: Writes, clear: Ranges = ()) -> None:
        self._check()
        if self._rng is not None and self._rng.random() < self._refusals:
            raise Busy("the model store refuses a write, as RocksDB does under load")
        batch = dict(writes), tuple(clear)
        self._unflushed.append(batch)
        if self._rng is None or self._rng.random() >= 0.02:
            _apply(self._rows, self._keys, *batch)
            return
        before = dict(self._rows), list(self._keys)
        _apply(self._rows, self._keys, *batch)
        try:
            self.flush()
        except DiskFull:  # RocksDB reports a failed flush before it inserts a batch, so readers never see that batch
            self._rows, self._keys = before
            self._unflushed = [one for one in self._unflushed if one is not batch]
            raise

    def prepare(self, writes: Writes, clear: Ranges = ()) -> Callable[[], None]:
        return partial(
            self.write, dict(writes), tuple(clear)
        )  # Copy the arguments now, as RocksDB does when it builds its write batch.

    def view(self) -> ModelView:
        self._check()
        return ModelView(dict(self._rows), list(self._keys))

    def size_bytes(self) -> int:
        return sum(map(len, self._rows)) + sum(map(len, self._rows.values()))

    def set_quota(self, quota_bytes: int | None) -> None:
        """There is no garbage to reclaim."""

    def quota_slack_bytes(self) -> int:
        return 0  # the size includes no garbage

    def estimated_rows(self) -> int:
        return len(self._rows)

    def erase_deleted(self) -> None:
        """Do nothing: deleted rows leave the file at the next flush."""

    @property
    def erasing(self) -> bool:
        return False

    def erase_problem(self) -> str:
        return ""

    def reclaim(self, *, urgent: bool) -> bool:
        return True  # deleted rows leave the file at the next flush

    def flush(self) -> None:
        self._check()
        self._save(len(self._unflushed))

    def checkpoint(self, directory: PurePath) -> bytes | None:
        self._check()
        path = str(PurePath(self._path).parent / directory) if not directory.is_absolute() else str(directory)
        if self._disk.exists(path):
            raise StorageError(f"cannot checkpoint to {path}: it exists")
        self._disk.mkdir(path)
        _store(self._disk, f"{path}/{ROWS_FILE}", self._rows)
        return self._rows.get(STATE_ROW)

    def crash(self, rng: Random) -> None:
        """Close the store as a crash would, losing a random suffix of the unflushed batches.

        Open a new store to read what is left. Afterwards, `unflushed` is the number of lost batches.
        """
        self._save(rng.randint(0, len(self._unflushed)))
        self._closed = True

    @property
    def unflushed(self) -> int:
        """The number of batches that a crash may lose."""
        return len(self._unflushed)

    def _save(self, batches: int) -> None:
        if not batches:
            return
        flushed = dict(self._flushed)
        for writes, clear in self._unflushed[:batches]:
            _apply(flushed, None, writes, clear)
        _store(self._disk, f"{self._path}/{ROWS_FILE}", flushed)
        # Only after the write succeeded: if the disk was full, the batches must be flushed again.
        self._flushed = flushed
        del self._unflushed[:batches]


class ModelEngine:
    """Opens model stores for `storage.state.directory`. See `ModelStore` for the arguments."""

    def __init__(self, disk: Disk, rng: Random | None = None, refusals: float = 0.0) -> None:
        self._disk = disk
        self._rng = rng
        self._refusals = refusals

    def open(self, path: str) -> ModelStore:
        return ModelStore(self._disk, path, self._rng, self._refusals)

    @contextlib.contextmanager
    def inspect(self, path: str) -> Iterator[ModelView]:
        yield ModelStore(self._disk, path)

    def portable(self, name: str) -> bool:
        return name == ROWS_FILE


def _apply(rows: dict[bytes, bytes], keys: list[bytes] | None, writes: Writes, clear: Ranges) -> None:
    """Apply one batch to `rows` and to their sorted `keys`."""
    for start, end in clear:
        for key in [key for key in rows if start <= key < end]:
            del rows[key]
        if keys is not None:
            del keys[bisect.bisect_left(keys, start) : bisect.bisect_left(keys, end)]
    for key, value in writes.items():
        if value is not None:
            if keys is not None and key not in rows:
                bisect.insort(keys, key)
            rows[key] = value
        elif rows.pop(key, None) is not None and keys is not None:
            del keys[bisect.bisect_left(keys, key)]


def _store(disk: Disk, path: str, rows: dict[bytes, bytes]) -> None:
    data = _encoder.encode(rows)
    replace_file(disk, path, crc32c(data).to_bytes(4, "big") + data)


def _load(disk: Disk, path: str) -> dict[bytes, bytes]:
    if not disk.exists(path):
        return {}
    try:
        data = read_file(disk, path, MAX_FILE_BYTES)
    except Unreadable as error:
        raise StateDamaged(str(error)) from error
    if data[:4] != crc32c(data[4:]).to_bytes(4, "big"):
        raise StateDamaged(f"{path} does not hold what was written")
    return _decoder.decode(data[4:])
