"""The WAL manifest: the list of segments, the start of the log, and whether the log tail is uncertain.

Invariants:

- The manifest is replaced atomically and durably (`replace_file`), so an invalid one means corruption, never a crash.
- A segment is listed before its first batch is written, and delisted before its file is removed. So a missing listed
  file is data loss, and an unlisted file holds nothing of value.
- For every segment but the last, the manifest records where the valid batches end and the checksum of the last one.
  Bytes after that are dead, such as the remains of a batch that recovery dropped.
- `uncertain_through` survives restarts. It is cleared only once the node again has every entry that it may have
  acknowledged.
"""

from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Corrupt, StorageError, Unreadable
from raftkv.raft.types import Index, SnapshotMeta
from raftkv.storage.disk import Disk, read_file, replace_file
from raftkv.storage.repair_rules import RECOVERY_ADVICE

MANIFEST_MAGIC = b"raftkvMF"
MANIFEST_VERSION = 1
MAX_MANIFEST_BYTES = 64 << 20


_Number = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class SegmentEntry(Struct, frozen=True, array_like=True):
    """The manifest's record of one segment.

    `capacity` is the length that it was created with. `end` is the offset where its valid batches end, and `number` and
    `checksum` are those of its last batch. These three are 0 for the last segment, which is still being written.
    """

    id: _Number
    capacity: _Number
    end: _Number = 0
    number: _Number = 0
    checksum: _Number = 0


class Manifest(Struct, frozen=True, array_like=True):
    """The content of the manifest.

    Attributes:
        group: the Raft group that owns the log.
        begin: the snapshot position after which the log begins.
        segments: the segments, oldest first. Never empty.
        uncertain_through: the largest index that may have been acknowledged and then lost, or None.
    """

    group: int
    begin: SnapshotMeta
    segments: tuple[SegmentEntry, ...]
    uncertain_through: Index | None = None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Manifest)


def store_manifest(disk: Disk, path: str, manifest: Manifest) -> None:
    """Durably replace the manifest. Raises the same errors as `replace_file`."""
    replace_file(disk, path, wrap(MANIFEST_MAGIC, MANIFEST_VERSION, _encoder.encode(manifest)))


def load_manifest(disk: Disk, path: str) -> Manifest:
    """Read the manifest at `path`, which must exist.

    Raises:
        Corrupt: the manifest is corrupt.
        StorageError: a newer release wrote it, or the disk failed.
    """
    try:
        manifest = _decoder.decode(unwrap(MANIFEST_MAGIC, MANIFEST_VERSION, read_file(disk, path, MAX_MANIFEST_BYTES)))
    except UnknownVersion as error:
        raise StorageError(f"{path}: {error}. Start the version of raftkv that wrote it, or a newer one") from error
    except (Damaged, Unreadable, ValueError, RecursionError) as error:
        raise Corrupt(f"{path}: {error}", RECOVERY_ADVICE) from error
    ids = [segment.id for segment in manifest.segments]
    if not ids or ids != sorted(set(ids)):
        raise Corrupt(f"{path}: its list of segments {ids} is empty or not in ascending order", RECOVERY_ADVICE)
    return manifest
