"""Exchanges the data in a locked directory for that in its subdirectory `STAGING`. The old data is kept.

One rename commits the exchange, and `finish_replacement` completes it after a crash. So a node starts with all of the
old data or all of the new. The old data becomes a subdirectory `set-aside-N`, which is a complete data directory.
"""

from typing import Final

from raftkv.server.recovery.record import remove_record
from raftkv.server.startup.moving import JOINING_PATH, is_node_data
from raftkv.storage.damaged import ASIDE_PATH
from raftkv.storage.disk import CREATE_ONCE_PATH, Disk
from raftkv.storage.restore_marks import DESCENT_PATH, REFUSED_PATH
from raftkv.storage.set_aside import unused_name
from raftkv.storage.wal.wal import LOCK_PATH

STAGING: Final = ".next-incomplete"
_COMMITTED: Final = ".next"
_MOVING_UP: Final = ".next-moving"
_KEPT: Final = "kept"
_EMPTY: Final = "empty"
"""One of these two subdirectories takes the old files. Those of a node that never had an entry are not kept."""
_MARKS: Final = (DESCENT_PATH, REFUSED_PATH, JOINING_PATH, CREATE_ONCE_PATH)


def is_replaced(name: str) -> bool:
    """Return whether an entry of the data directory is data that an exchange replaces, or a committed exchange."""
    return (is_node_data(name) and name != ASIDE_PATH) or name in (*_MARKS, _COMMITTED, _MOVING_UP)


def begin_replacement(disk: Disk) -> None:
    """Create an empty `STAGING`. Like the other functions, this raises `StorageError`."""
    disk.remove_tree(STAGING)
    disk.mkdir(STAGING)


def commit_replacement(disk: Disk, *, has_data: bool) -> str:
    """Exchange the data, which must be closed. Return the subdirectory with the old data, if it `has_data`."""
    disk.mkdir(f"{STAGING}/{_KEPT if has_data else _EMPTY}")
    disk.sync_directory(STAGING)
    disk.rename(STAGING, _COMMITTED)
    return finish_replacement(disk)


def finish_replacement(disk: Disk) -> str:
    """Complete a committed exchange, and delete any other. Return the subdirectory that this call has set aside."""
    if disk.exists(STAGING):
        disk.remove_tree(STAGING)
    if disk.exists(_COMMITTED):
        _move_old_files(disk)
    return _move_up(disk) if disk.exists(_MOVING_UP) else ""


def _move_old_files(disk: Disk) -> None:
    disk.sync_directory("")  # the last process may have died before its commit was durable
    target = f"{_COMMITTED}/{_KEPT if disk.exists(f'{_COMMITTED}/{_KEPT}') else _EMPTY}"
    for name in disk.list(""):
        if is_replaced(name) and name != _COMMITTED:
            disk.rename(name, f"{target}/{name}")
    remove_record(disk)
    disk.sync_directory(target)
    disk.sync_directory("")
    disk.rename(_COMMITTED, _MOVING_UP)


def _move_up(disk: Disk) -> str:
    disk.sync_directory("")
    disk.remove_tree(f"{_MOVING_UP}/{_EMPTY}")
    kept = unused_name(disk) if disk.exists(f"{_MOVING_UP}/{_KEPT}") else ""
    for name in disk.list(_MOVING_UP):
        if name != LOCK_PATH:
            disk.rename(f"{_MOVING_UP}/{name}", kept if name == _KEPT else name)
    disk.sync_directory("")
    disk.sync_directory(_MOVING_UP)
    disk.remove_tree(_MOVING_UP)
    disk.sync_directory("")
    return kept
