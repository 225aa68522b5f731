"""The file that names the node's last backup location, without its password, for `raftkv recover --data-dir`."""

from contextlib import suppress
from typing import Final

from raftkv.errors import DiskFull
from raftkv.storage.disk import Disk, read_file, replace_file

NOTE_PATH: Final = "backup_location"
_MAX_BYTES: Final = 1 << 16


def noted_location(disk: Disk) -> str:
    """Return the location, or nothing if the node had none. Raises `StorageError`."""
    if not disk.exists(NOTE_PATH):
        return ""
    return read_file(disk, NOTE_PATH, _MAX_BYTES).decode(errors="surrogateescape")


def note_location(disk: Disk, location: str) -> None:
    """Store `location`, which may be empty. A full disk must not keep the node from starting. Raises `StorageError`."""
    if location != noted_location(disk):
        with suppress(DiskFull):
            replace_file(disk, NOTE_PATH, location.encode(errors="surrogateescape"))
