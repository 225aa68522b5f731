"""The data directory of an ephemeral node: a temporary directory, in memory if possible, deleted on close.

The node locks the directory before giving it its final name, and holds the lock until it deletes the directory. So an
unlocked directory with such a name was left by a killed process, and the next ephemeral node deletes it.
"""

from contextlib import suppress
from typing import Final

from raftkv.errors import StorageError
from raftkv.storage.disk import IN_MEMORY, OsDisk, make_private_directory, temp_directory
from raftkv.storage.wal.wal import LOCK_PATH

LEAST_BYTES: Final = 1 << 30
"""The free space required of `IN_MEMORY`. With less, the system's temporary directory is used instead."""
PREFIX: Final = "raftkv-in-memory-"
_UNLOCKED_PREFIX: Final = "raftkv-new-"


class EphemeralDisk(OsDisk):
    """A new, empty directory that only the current user can read.

    Raises:
        StorageError: the directory cannot be created.
    """

    def __init__(self) -> None:
        parent = _parent_directory()
        _remove_abandoned(parent)
        made = make_private_directory(parent.root, _UNLOCKED_PREFIX)
        super().__init__(made)
        self._held = self.lock(LOCK_PATH)
        name = PREFIX + made.name.removeprefix(_UNLOCKED_PREFIX)
        parent.rename(made.name, name)
        self.root = parent.root / name

    def destroy(self) -> None:
        """Delete the directory. Files that cannot be deleted while open are left to the next ephemeral node."""
        self._held.release()
        with suppress(StorageError):
            self.remove_tree("")


def _parent_directory() -> OsDisk:
    if IN_MEMORY.is_dir():
        with suppress(StorageError):
            parent = OsDisk(IN_MEMORY)
            if parent.free_space() >= LEAST_BYTES:
                return parent
    return OsDisk(temp_directory())


def _remove_abandoned(parent: OsDisk) -> None:
    """Delete the directories left by killed processes. Those of other users are inaccessible and are skipped."""
    for name in parent.list(""):
        if name.startswith(PREFIX):
            with suppress(StorageError):
                abandoned = OsDisk(parent.root / name)
                abandoned.lock(LOCK_PATH).release()
                abandoned.remove_tree("")
