"""The founder record: every member that a cluster founded by this node alone has ever had.

Compaction removes that information from the log, and `raftkv.server.startup.founding` needs it to distinguish a cluster that
never grew from one that has shrunk. The record is advisory: a missing or corrupt one means "unknown", and never
prevents a node from starting.
"""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import Struct

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Corrupt, DiskFull, Unreadable
from raftkv.raft.types import NodeId
from raftkv.storage.disk import Disk, read_file, replace_file

FOUNDER_PATH: Final = "founder"
FOUNDER_MAGIC: Final = b"raftkvFR"
FOUNDER_VERSION: Final = 1
MAX_FOUNDER_BYTES: Final = 1 << 20


class FounderRecord(Struct, frozen=True, array_like=True):
    """The content of the founder record.

    Attributes:
        members: the sorted ids of all nodes that were ever in the configuration.
        contested: the node last stopped because a member of another cluster dialed it.
    """

    members: tuple[NodeId, ...]
    contested: bool = False


_decoder = msgspec.msgpack.Decoder(FounderRecord)


def load_founder_record(disk: Disk) -> FounderRecord | None:
    """Return the record, or None if it is missing or unusable.

    Raises:
        StorageError: the disk failed.
    """
    if not disk.exists(FOUNDER_PATH):
        return None
    try:
        return _decoder.decode(unwrap(FOUNDER_MAGIC, FOUNDER_VERSION, read_file(disk, FOUNDER_PATH, MAX_FOUNDER_BYTES)))
    except (Damaged, UnknownVersion, Corrupt, Unreadable, ValueError, RecursionError):
        return None


def store_founder_record(disk: Disk, record: FounderRecord) -> None:
    """Durably store `record`. On a full disk, remove the old one instead: no record is better than a stale one.

    Raises:
        StorageError: the disk failed.
    """
    try:
        replace_file(disk, FOUNDER_PATH, wrap(FOUNDER_MAGIC, FOUNDER_VERSION, msgspec.msgpack.encode(record)))
    except DiskFull:
        remove_founder_record(disk)


def remove_founder_record(disk: Disk) -> None:
    """Make the history unknown. Raises `StorageError` if the disk failed."""
    if disk.exists(FOUNDER_PATH):
        disk.unlink(FOUNDER_PATH)
        disk.sync_directory("")
