"""Keeps a copy of a running node's data in a subdirectory that is itself a complete data directory.

The copy has the identity, the log and the state, so it includes acknowledged entries that were not applied yet. It gets
its final name only when it is complete and durable, and no node ever deletes it.
"""

from collections.abc import Callable
from contextlib import closing, suppress
from itertools import count
from typing import Final

from raftkv.errors import DiskFull, StorageError
from raftkv.storage.disk import Disk, read_file
from raftkv.storage.identity import IDENTITY_PATHS

SET_ASIDE_PREFIX: Final = "set-aside-"
_INCOMPLETE: Final = f"{SET_ASIDE_PREFIX}incomplete"
# `wal` depends on `state`, which uses this module, so its names are repeated here.
_LOG: Final = "wal"
_HARD_STATE: Final = "hard_state"
_MANIFEST: Final = f"{_LOG}/manifest"
_MAX_MANIFEST_BYTES: Final = 64 << 20
_CHUNK_BYTES: Final = 1 << 20
_LOG_ATTEMPTS: Final = 5


def set_directory_aside(disk: Disk, add_state: Callable[[str], None]) -> str:
    """Copy the data directory into a new subdirectory, and return its name. `add_state` puts the state into it.

    Raises:
        DiskFull: there is no space. The partial copy was removed.
        StorageError: the disk failed.
    """
    disk.remove_tree(_INCOMPLETE)
    try:
        disk.mkdir(_INCOMPLETE)
        _copy_log(disk)
        for path in (_HARD_STATE, *IDENTITY_PATHS):
            _copy(disk, path)
        add_state(_INCOMPLETE)
        disk.sync_directory(_INCOMPLETE)
    except DiskFull:
        with suppress(StorageError):
            disk.remove_tree(_INCOMPLETE)
        raise
    name = unused_name(disk)
    disk.rename(_INCOMPLETE, name)
    disk.sync_directory("")
    return name


def unused_name(disk: Disk) -> str:
    """Return the name for the next subdirectory with data that is set aside."""
    return next(name for number in count(1) if not disk.exists(name := f"{SET_ASIDE_PREFIX}{number}"))


def _copy_log(disk: Disk) -> None:
    """Copy the log's files. A write that was queued earlier may still add or remove a segment, so retry after that."""
    target = f"{_INCOMPLETE}/{_LOG}"
    for _ in range(_LOG_ATTEMPTS):
        disk.remove_tree(target)
        disk.mkdir(target)
        manifest = read_file(disk, _MANIFEST, _MAX_MANIFEST_BYTES)
        for path in [
            _MANIFEST,
            *(f"{_LOG}/{name}" for name in disk.list(_LOG) if name.endswith(".log")),
        ]:
            try:
                _copy(disk, path)
            except StorageError:
                if disk.exists(path):
                    raise
        if read_file(disk, _MANIFEST, _MAX_MANIFEST_BYTES) == manifest:
            disk.sync_directory(target)
            return
    raise StorageError(f"the log changed during each of {_LOG_ATTEMPTS} attempts to set it aside; restart the node")


def _copy(disk: Disk, path: str) -> None:
    with closing(disk.open(path)) as source, closing(disk.create(f"{_INCOMPLETE}/{path}")) as target:
        for offset in range(0, source.size(), _CHUNK_BYTES):
            target.write_at(offset, source.read_at(offset, _CHUNK_BYTES))
        target.sync()
