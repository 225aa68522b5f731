"""The keys of the file system, and the format of directory entries. All keys start with ``raftfs:``.

These keys are a stored format. The nodes know nothing about them.

- ``dir:LOCATION`` is a hash from each name to the MessagePack array
  ``[is directory, mtime ns, CRC-64/XZ, [[blob id, size] …]]``. `mv` and `copy` append their time in ns.
- ``blob:ID`` is a hash from each chunk number to an xxh3-64 and up to 128 KiB. The checksum is seeded with the first
  8 bytes of the blob's id, exclusive-or the chunk's number. The field ``references`` counts the entries that name the
  blob.
- ``version`` is a counter that every commit writes. ``epoch`` is a counter that a commit writes if readers must not
  see it in part.
- ``changed:LOCATION`` is created and deleted whenever the entry changes, which changes the key's revision.
- ``gate`` is a string that exists while one client needs all other writers to wait.
- ``staged:ID``, ``journal`` and ``undo`` are lists with the steps of a large commit. The string ``done:ID`` shows the
  writer of a journal that it was applied.

The location of a file is its path, and the location of the root is empty. So a lookup or a listing takes one round trip
at any depth, while renaming a directory rewrites all the entries below it.

Blobs are immutable. An append adds a blob, or replaces the last one if that is smaller than a chunk.

Invariant: a blob has a TTL exactly while no entry names it. A commit checks that a new blob is complete and removes its
TTL, and the commit that drops the last reference sets the TTL again.
"""

import errno
import time
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.fs.paths import encode_name, path_error

PREFIX: Final = b"raftfs:"
CHUNK_BYTES: Final = 128 << 10

VERSION: Final = PREFIX + b"version"
"""Written by every commit. Its revision is therefore a log index that covers all metadata."""
EPOCH: Final = PREFIX + b"epoch"
"""Written by every commit of several changes that readers must see together."""
GATE: Final = PREFIX + b"gate"
"""Exists while the holder of the lock wants all other writers to wait."""
JOURNAL: Final = PREFIX + b"journal"
"""The remaining steps of a commit that is too large for one write."""
UNDO: Final = PREFIX + b"undo"
"""The steps that replace the journal if its content has expired."""
LOCK: Final = "raftfs:lock"
REFERENCES: Final = b"references"
"""The field of a blob that counts the entries that name it. The other fields are the chunk numbers."""


def directory_key(location: str) -> bytes:
    """Return the key of the hash from the names in a directory to their entries."""
    return PREFIX + b"dir:" + encode_name(location)


def marker_key(location: str) -> bytes:
    """Return a key that is created and deleted whenever the entry at `location` changes, so that it can be watched."""
    return PREFIX + b"changed:" + encode_name(location)


def blob_key(blob: bytes) -> bytes:
    """Return the key of the hash that holds the chunks of `blob`."""
    return PREFIX + b"blob:" + blob.hex().encode()


class Extent(Struct, frozen=True, array_like=True, gc=False):
    """A blob, which is a random id for immutable content, and its size in bytes."""

    blob: bytes
    size: int

    @property
    def chunks(self) -> int:
        """The number of chunks."""
        return -(-self.size // CHUNK_BYTES)


class Entry(Struct, frozen=True, array_like=True):
    """A directory or one version of a file. `checksum` is the CRC-64/XZ of the concatenated `extents`.

    `placed_ns` is the time at which this version was moved or copied here, or 0. Readers that lack it ignore it.
    """

    is_directory: bool
    modified_ns: int
    checksum: int = 0
    extents: tuple[Extent, ...] = ()
    placed_ns: int = 0

    @property
    def size(self) -> int:
        """The size in bytes."""
        return sum(extent.size for extent in self.extents)


ROOT_ENTRY: Final = Entry(is_directory=True, modified_ns=0)

_decode_entry: Final = msgspec.msgpack.Decoder(Entry).decode


def new_directory() -> Entry:
    """Return the entry of a directory that is created now."""
    return Entry(is_directory=True, modified_ns=time.time_ns())


def encode_entry(entry: Entry) -> bytes:
    """Encode `entry`, without `placed_ns` if that is 0."""
    return msgspec.msgpack.encode(entry if entry.placed_ns else msgspec.structs.astuple(entry)[:-1])


def decode_entry(data: bytes, location: str) -> Entry:
    """Decode the entry at `location`. Raise `OSError` if it is corrupt."""
    try:
        return _decode_entry(data)
    except msgspec.DecodeError as error:
        raise path_error(errno.EIO, location, f"The directory entry is corrupt ({error})") from None
