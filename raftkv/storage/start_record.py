"""The `history` file, which lets a node detect that its own or a peer's data directory is an old copy.

Every write first creates an empty *stamp* file under a new name, and records its fingerprint. No tool can copy a
fingerprint, so a directory whose stamp does not match was copied. A new stamp for each write also exposes a copy made
over the existing files, and one made by a tool that skips unchanged files.

A directory of release 0.1.0 lacks both files. It has no history, which is no evidence of a copy.
"""

from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from raftkv.codec.attendance import AttendanceRecord
from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.codec.old_copy import PeerMemory, Starts
from raftkv.errors import Corrupt, DiskFull, StorageError, Unreadable
from raftkv.raft.types import Index
from raftkv.storage.disk import Disk, Fingerprint, read_file, replace_file

HISTORY_PATH: Final = "history"
HISTORY_MAGIC: Final = b"raftkvHI"
HISTORY_VERSION: Final = 1
MAX_HISTORY_BYTES: Final = 1 << 20
STAMP_PREFIX: Final = "stamp."


class Mark(Struct, frozen=True, array_like=True):
    """An alarm that the directory may be an old copy. An operator overrides this specific alarm by its `code`."""

    code: str
    reason: str


class History(Struct, frozen=True, array_like=True):
    """The content of the `history` file.

    Attributes:
        starts: the numbers of the node's most recent starts, ascending. Earlier starts are unknown.
        index: a committed index that the node's own log had reached.
        peers: what the node remembers about the other members.
        mark: the pending alarm. It stays set until a leader has caught the node up.
        stopped: the node wrote this file while stopping, so its log has not changed since.
        stamp: the number in the name of the stamp file.
        fingerprint: the fingerprint of the stamp file.
        attendance: when each member was last heard.
    """

    starts: Starts = (0,)
    index: Index = 0
    peers: tuple[PeerMemory, ...] = ()
    mark: Mark | None = None
    stopped: bool = False
    stamp: Annotated[int, Meta(ge=0, le=1 << 62)] = 0
    fingerprint: Fingerprint | None = None
    attendance: AttendanceRecord = AttendanceRecord()


_decoder = msgspec.msgpack.Decoder(History)


def load_history(disk: Disk) -> tuple[History, str | None]:
    """Return the history and, if the files show that the directory is a copy, a description of the evidence.

    Raises:
        StorageError: a newer release wrote the file, or the disk failed.
    """
    if not disk.exists(HISTORY_PATH):
        return History(), None
    try:
        history = _decoder.decode(
            unwrap(HISTORY_MAGIC, HISTORY_VERSION, read_file(disk, HISTORY_PATH, MAX_HISTORY_BYTES))
        )
    except (Damaged, Corrupt, Unreadable, ValueError, RecursionError) as error:
        return History(), f"the file {HISTORY_PATH} is corrupt ({error})"
    except UnknownVersion as error:
        raise StorageError(
            f"{HISTORY_PATH}: {error}. Start the version of raftkv that wrote it, or a newer one"
        ) from error
    return history, "its files were copied" if was_copied(disk, history) else None


def was_copied(disk: Disk, history: History) -> bool:
    """Return whether the stamp file differs from the one that `history` describes."""
    path, recorded = f"{STAMP_PREFIX}{history.stamp}", history.fingerprint
    if recorded is None or not disk.exists(path):
        return True
    found = disk.fingerprint(path)
    if found.changed_ns == recorded.changed_ns:
        return False
    # chown and chmod also update the change time, and look like copying the file over itself. If the node created this
    # same inode while stopping, such a copy is up to date.
    return not (history.stopped and recorded.inode is not None and found.inode == recorded.inode)


def store_history(disk: Disk, history: History) -> None:
    """Durably store `history` with a new stamp. A crash leaves the old or the new history, each with its stamp.

    Raises:
        DiskFull: the old history is still in effect.
        StorageError: the disk failed.
    """
    old = [
        name for name in disk.list("") if name.startswith(STAMP_PREFIX) and name.removeprefix(STAMP_PREFIX).isdecimal()
    ]
    stamp = 1 + max([history.stamp, *(int(name.removeprefix(STAMP_PREFIX)) for name in old)])
    path = f"{STAMP_PREFIX}{stamp}"
    disk.create(path).close()
    disk.sync_directory("")
    stamped = replace(history, stamp=stamp, fingerprint=disk.fingerprint(path))
    try:
        replace_file(disk, HISTORY_PATH, wrap(HISTORY_MAGIC, HISTORY_VERSION, msgspec.msgpack.encode(stamped)))
    except DiskFull:
        disk.unlink(path)
        raise
    for name in old:
        disk.unlink(name)
