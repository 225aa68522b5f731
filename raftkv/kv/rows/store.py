"""The interface of the ordered store beneath the state machine, implemented by RocksDB and by the simulator's model.

One conformance suite checks these guarantees for both, with and without the write-back cache in front of them:

* `write` is atomic: after a crash a batch is present completely or not at all.
* A write is visible immediately, but durable only once a `flush` that began after it has returned. After a crash the
  store holds a *prefix* of the batches written: at least everything flushed, and never batch n without batch n-1.
* `scan`, `view` and `checkpoint` are point-in-time snapshots: later writes do not appear in them.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, compress, count
from pathlib import PurePath
from typing import Final, Literal, Protocol

Writes = dict[bytes, bytes | None]
"""One atomic batch: maps each key to its new value, or to None to delete it."""

Ranges = Sequence[tuple[bytes, bytes]]
"""Key ranges, each start <= key < end."""

Part = Literal[0, 1]
"""The `ROW_KEYS` or the `ROW_VALUES`."""
ROW_KEYS: Final = 0
ROW_VALUES: Final = 1


class Rows(Protocol):
    """A readable ordered map from bytes to bytes. I/O errors are raised as `StorageError`."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value of `key`, or None."""

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over at most `limit` rows with start <= key < end, ascending or descending, as of the time of the
        call."""

    def count(self, start: bytes, end: bytes) -> int:
        """Count the rows with start <= key < end. May visit every row."""


def lasting_scan(rows: Rows, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Like `Rows.scan`, for a local read (see `raftkv.support.threads`) that goes on while `rows` are written."""
    scan: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]] = getattr(rows, "lasting_scan", rows.scan)
    return scan(start, end)


def column(rows: Rows, start: bytes, end: bytes, count: int, part: Part) -> Iterator[bytes] | None:
    """Iterate over one `part` of the `count` rows with start <= key < end, if `rows` can do that faster than `scan`.

    The iterator keeps the store open until it is dropped.
    """
    read: Callable[[bytes, bytes, int, Part], Iterator[bytes]] | None = getattr(rows, "column", None)
    return None if read is None else read(start, end, count, part)


def followed_by[Item](items: Iterator[Item], rest: Callable[[int], Iterable[Item]]) -> Iterator[Item]:
    """Iterate over `items`, and then over ``rest(their number)``. Unlike a generator, it runs no Python for an item."""
    numbers = count(1)
    return chain(compress(items, numbers), chain.from_iterable(rest(next(numbers) - 1) for _ in range(1)))


class View(Rows, Protocol):
    """A snapshot of a store. Any thread may use it, but only one at a time. Several scans may be interleaved."""

    def close(self) -> None:
        """Release the snapshot, after which it must not be read. Idempotent."""


class Store(Rows, Protocol):
    """An ordered map from bytes to bytes, written in atomic batches."""

    def write(self, writes: Writes, clear: Ranges = ()) -> None:
        """Atomically delete the ranges in `clear` and then apply `writes`. Not durable until `flush`.

        The cost of clearing a range does not depend on the number of rows in it.

        Raises:
            Busy: the store is stalling writes. Nothing was written; repeat the call later.
            StorageError: the store can no longer be written.
        """

    def prepare(self, writes: Writes, clear: Ranges = ()) -> Callable[[], None]:
        """Like `write` in two phases, for large batches.

        This call does the slow preparation, changes nothing, and may run in any thread. Call the returned function once
        to perform the write.
        """

    def view(self) -> View:
        """Return a snapshot for reading in another thread. The caller must close it."""

    def size_bytes(self) -> int:
        """Return the space that the rows take, with those that are not flushed or not reclaimed yet. Does not block."""

    def set_quota(self, quota_bytes: int | None) -> None:
        """Have `reclaim` keep the store below this size. The writer repeats the call periodically."""

    def quota_slack_bytes(self) -> int:
        """Return by how much `size_bytes` may exceed the quota, because `reclaim` expects to free that much."""

    def estimated_rows(self) -> int:
        """Return an estimate of the number of rows, without reading them."""

    def erase_deleted(self) -> None:
        """Have `reclaim` rewrite all files without their deleted and overwritten rows."""

    @property
    def erasing(self) -> bool:
        """Whether that is still going on."""

    def erase_problem(self) -> str:
        """Once it has ended, return why a file may still hold such rows, or "" if none does."""

    def reclaim(self, *, urgent: bool) -> bool:
        """Start to free the space of deleted rows if that is worthwhile, or with `urgent` if there may be any.

        The writer calls this periodically. It does not block.

        Returns:
            False if the store has been flushed, and must be reopened before it can free anything.
        """

    def flush(self) -> None:
        """Make all earlier writes durable. Blocks, and may run in a thread while other threads read and write."""

    def checkpoint(self, directory: PurePath) -> bytes | None:
        """Create a durable, independent copy of the store in `directory`, which must not exist.

        The copy contains at least everything written before the call. A relative path is resolved from the directory in
        which the store's own directory is. Blocks.

        Returns:
            The position row of the copy, if it has one.
        """

    def close(self) -> None:
        """Close the store. Idempotent. Closing does not make writes durable."""
