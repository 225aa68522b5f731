"""The two small files about users: the users that the node knew last, and an operator's request for a reset.

The state holds the users, but may be lost or older after a restart. The copy here keeps such a node closed.
"""

from typing import Final

from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import Corrupt
from raftkv.storage.disk import Disk, read_file, replace_file

USERS_PATH: Final = "users"
RESET_PATH: Final = "users_reset"
_MAGIC: Final = b"raftkvUS"
_VERSION: Final = 1
_MAX_BYTES: Final = 64 << 20


def load(disk: Disk, path: str) -> bytes | None:
    """Return the content of one of the files, or None if it does not exist.

    Raises:
        Corrupt: the file is damaged.
        StorageError: the disk failed.
    """
    if not disk.exists(path):
        return None
    try:
        return unwrap(_MAGIC, _VERSION, read_file(disk, path, _MAX_BYTES))
    except (Damaged, UnknownVersion) as error:
        raise Corrupt(f"{path} is unusable: {error}") from error


def store(disk: Disk, path: str, content: bytes) -> None:
    """Durably replace one of the files.

    Raises:
        StorageError: the disk failed or is full.
    """
    replace_file(disk, path, wrap(_MAGIC, _VERSION, content))


def remove(disk: Disk, path: str) -> None:
    """Durably remove one of the files, if it exists."""
    if disk.exists(path):
        disk.unlink(path)
        disk.sync_directory("")
