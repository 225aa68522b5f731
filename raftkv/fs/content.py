"""Uploads and reads the content of files, a few batches of chunks at a time.

Invariants:

- A chunk is stored after a checksum that also covers its blob and number, and every read verifies it.
- Each chunk is written together with its blob's TTL, so no crash leaves content behind.
- An upload with a failed write is never committed. That write might still arrive, and give a live file a TTL.

Chunks are read at the session level from any node, at an index no lower than the revision that ``version`` had when
the entry was read. An embedded node that is its cluster's only member reads entries and chunks from its own state.
"""

import errno
import math
import os
import threading
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from itertools import accumulate, islice
from typing import Final, NamedTuple

import xxhash
from fastcrc import crc64

from raftkv.errors import RaftkvError
from raftkv.fs.layout import CHUNK_BYTES, Entry, Extent, blob_key
from raftkv.fs.leases import ContentLease, expire
from raftkv.fs.paths import path_error
from raftkv.fs.store import Store, Words

_BATCH_CHUNKS: Final = 8
_BATCH_BYTES: Final = _BATCH_CHUNKS * CHUNK_BYTES
_WRITE_BYTES: Final = 4 * CHUNK_BYTES
"""The content in one transaction. Each costs the nodes some time, but one over 1 MiB is refused when space is short."""
_BATCHES_IN_FLIGHT: Final = 3
_CHECKSUM_BYTES: Final = 8


def _in_background[Result](work: Callable[[], Result]) -> Future[Result]:
    """Run `work` in a new thread. Unlike an executor, this also works after a fork and in an exit handler."""
    future: Future[Result] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)

    try:
        threading.Thread(target=run, name="raftkv-fs-transfer", daemon=True).start()
    except RuntimeError:
        run()
    return future


def _chunk_checksum(blob: bytes, number: int, data: bytes | memoryview) -> bytes:
    return xxhash.xxh3_64_digest(data, seed=int.from_bytes(blob[:8]) ^ number)


def chunk_command(blob: bytes, first: int, data: bytes | memoryview) -> Words:
    """Return the command that stores `data` as one or more chunks, numbered from `first`."""
    words = [b"HSET", blob_key(blob)]
    for number, start in enumerate(range(0, len(data) or 1, CHUNK_BYTES), first):
        chunk = data[start : start + CHUNK_BYTES]
        words += b"%d" % number, _chunk_checksum(blob, number, chunk) + chunk
    return tuple(words)


def new_blob() -> bytes:
    """Return an unused blob id."""
    return os.urandom(16)


def joined_checksum(first: int, second: int, second_size: int) -> int:
    """Combine the checksums of two pieces of content. A CRC is linear, so zeros can stand in for the second."""
    continued = fresh = 0
    if first:
        continued, zeros = first, bytes(min(second_size, _BATCH_BYTES))
        for start in range(0, second_size, _BATCH_BYTES):
            block = zeros[: second_size - start]
            continued, fresh = crc64.xz(block, continued), crc64.xz(block, fresh)
    return continued ^ fresh ^ second


class Upload:
    """New content. Up to one chunk stays in memory as `inline`, so that a small file takes a single write."""

    def __init__(self, store: Store) -> None:
        self.size = 0
        self.checksum = 0
        self.inline: bytes | None = None
        self._store = store
        self._blob = new_blob()
        self._buffer = bytearray()
        self._chunks = 0
        self._sending: deque[Future[None]] = deque()
        self._lease: ContentLease | None = None

    @property
    def extent(self) -> Extent:
        """The blob and its size."""
        return Extent(self._blob, self.size)

    def write(self, data: memoryview) -> None:
        """Add the bytes `data`. After an error the upload must be discarded."""
        self.size += len(data)
        while data:
            room = _BATCH_BYTES - len(self._buffer)
            self._buffer += data[:room]
            data = data[room:]
            if len(self._buffer) == _BATCH_BYTES:
                if len(self._sending) == _BATCHES_IN_FLIGHT:
                    self._sending.popleft().result()
                self._sending.append(_in_background(partial(self._store.write_each, self._take_batch())))

    def finish(self, *, may_inline: bool) -> None:
        """Send the rest, and wait until all chunks are stored."""
        if self.size <= (CHUNK_BYTES if may_inline else 0):
            self.inline = bytes(self._buffer)
            self.checksum = crc64.xz(self.inline)
        elif self._buffer:
            self._store.write_each(self._take_batch())
        while self._sending:
            self._sending.popleft().result()

    def release(self) -> None:
        """End the lease. The content expires unless it was committed."""
        if self._lease is not None:
            self._lease.release()

    def discard(self) -> None:
        """Delete the content now, if the cluster is reachable. No commit of it may have been sent."""
        self.release()
        if self._lease is not None:
            self._lease = None
            with suppress(RaftkvError):
                while self._sending:
                    self._sending.popleft().result()
                self._store.write([(b"DEL", blob_key(self._blob))])

    def _take_batch(self) -> list[tuple[Words, Words]]:
        data = bytes(self._buffer)
        self._buffer.clear()
        self.checksum = crc64.xz(data, self.checksum)
        self._lease = self._lease or ContentLease(self._store, [self._blob])
        batch = []
        for start in range(0, len(data), _WRITE_BYTES):
            first = self._chunks + start // CHUNK_BYTES
            chunks = chunk_command(self._blob, first, memoryview(data)[start : start + _WRITE_BYTES])
            batch.append((chunks, expire(blob_key(self._blob))))
        self._chunks += math.ceil(len(data) / CHUNK_BYTES)
        return batch


class _Piece(NamedTuple):
    """The bytes from `start` up to `end` of a chunk of `size` bytes."""

    blob: bytes
    number: int
    size: int
    start: int
    end: int

    @property
    def request(self) -> Words:
        return b"HGET", blob_key(self.blob), b"%d" % self.number

    def verified(self, stored: bytes | None) -> memoryview | None:
        if stored is None or len(stored) != _CHECKSUM_BYTES + self.size:
            return None
        data = memoryview(stored)[_CHECKSUM_BYTES:]
        intact = stored[:_CHECKSUM_BYTES] == _chunk_checksum(self.blob, self.number, data)
        return data[self.start : self.end] if intact else None


class Content:
    """The content of one version of the file at `path`. `index` is a log index that covers its `entry`."""

    def __init__(self, store: Store, path: str, entry: Entry, index: int) -> None:
        self.entry = entry
        self._store = store
        self._path = path
        self.index = index
        self._offsets = [0, *accumulate(extent.size for extent in entry.extents)]

    def lease(self) -> ContentLease:
        """Return a lease on this version."""
        return ContentLease(self._store, (extent.blob for extent in self.entry.extents))

    def read(self, start: int, end: int) -> bytes:
        """Return the bytes from `start` up to `end` or the end of the file.

        Raises:
            OSError: A chunk is missing or corrupt.
        """
        pieces = self._pieces(start, min(end, self._offsets[-1]))
        if len(pieces) <= _BATCH_CHUNKS:
            return b"".join(self._fetch(pieces))
        parts: list[memoryview] = []
        fetching: deque[Future[list[memoryview]]] = deque()
        for first in range(0, len(pieces), _BATCH_CHUNKS):
            if len(fetching) == _BATCHES_IN_FLIGHT:
                parts += fetching.popleft().result()
            fetching.append(_in_background(partial(self._fetch, pieces[first : first + _BATCH_CHUNKS])))
        while fetching:
            parts += fetching.popleft().result()
        return b"".join(parts)

    def _pieces(self, start: int, end: int) -> list[_Piece]:
        pieces = []
        while start < end:
            position = bisect_right(self._offsets, start) - 1
            extent = self.entry.extents[position]
            number, skipped = divmod(start - self._offsets[position], CHUNK_BYTES)
            size = min(CHUNK_BYTES, extent.size - number * CHUNK_BYTES)
            length = min(size - skipped, end - start)
            pieces.append(_Piece(extent.blob, number, size, skipped, skipped + length))
            start += length
        return pieces

    def _fetch(self, pieces: list[_Piece]) -> list[memoryview]:
        return self._verified(pieces, self._store.read_anywhere((piece.request for piece in pieces), self.index))

    def _verified(self, pieces: list[_Piece], replies: Iterable[bytes | None]) -> list[memoryview]:
        parts = []
        for piece, stored in zip(pieces, replies, strict=True):
            data = piece.verified(stored)
            if data is None:  # the leader has the last word
                [stored] = self._store.read([piece.request])
                data = piece.verified(stored)
            if data is None:
                fault = "is corrupt" if stored else "is missing: it was deleted, or this reader's lease has expired"
                chunk = f"Chunk {piece.number} of {blob_key(piece.blob).decode()}"
                raise path_error(errno.EIO, self._path, f"{chunk} {fault}")
            parts.append(data)
        return parts


def read_together(contents: Sequence[Content]) -> Iterator[tuple[Content, bytes]]:
    """Yield each of `contents`, which are small and from one draft, with its bytes. Several share a round trip."""
    batch: dict[Content, list[_Piece]] = {}
    size_bytes = 0
    for content in contents:
        batch[content] = content._pieces(0, content.entry.size)
        size_bytes += content.entry.size
        if size_bytes >= _BATCH_BYTES or content is contents[-1]:
            requests = [piece.request for pieces in batch.values() for piece in pieces]
            replies = iter(content._store.read_anywhere(requests, content.index))
            for one, pieces in batch.items():
                yield one, b"".join(one._verified(pieces, islice(replies, len(pieces))))
            batch, size_bytes = {}, 0
