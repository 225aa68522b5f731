"""Finds the files that are missing from a data directory. It changes nothing, and is safe beside a running node.

The log and the store each stop listing a file before they remove it. So a file counts as missing only if it is listed
both before and after it was found absent, and compaction causes no false alarm.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial

from raftkv.errors import StorageError
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.disk import Disk
from raftkv.storage.identity import IDENTITY_PATHS, identity_exists
from raftkv.storage.state.directory import read_current
from raftkv.storage.wal.hard_state import HARD_STATE_PATH
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH, is_used
from raftkv.storage.wal.segment import segment_path

_NAMED = 3


def missing_log_files(disk: Disk) -> list[str]:
    """Return the missing files without which no node starts: its identity, its hard state and its log.

    Raises:
        StorageError: the manifest is corrupt, or the disk failed.
    """
    if not identity_exists(disk):
        return [*IDENTITY_PATHS] if is_used(disk) else []
    return _missing(disk, partial(_log_files, disk))


def missing_state_files(disk: Disk, store_files: Callable[[str], Collection[str]]) -> list[str]:
    """Return the missing files of the state. `store_files` returns the names that the store at a path needs."""
    try:
        return _missing(disk, partial(_state_files, disk, store_files))
    except StorageError:  # the store is being replaced, or has other damage, which a start handles
        return []


def described(missing: Sequence[str]) -> str:
    """Return a clause that says that these files are missing."""
    more = f" and {len(missing) - _NAMED} more" if len(missing) > _NAMED else ""
    return f"{', '.join(missing[:_NAMED])}{more} {'is' if len(missing) == 1 else 'are'} missing"


def _missing(disk: Disk, needed: Callable[[], list[str]]) -> list[str]:
    absent = {path for path in needed() if not disk.exists(path)}
    return [path for path in needed() if path in absent] if absent else []


def _log_files(disk: Disk) -> list[str]:
    segments = load_manifest(disk, MANIFEST_PATH).segments if disk.exists(MANIFEST_PATH) else ()
    return [HARD_STATE_PATH, MANIFEST_PATH, *(segment_path(LOG_DIRECTORY, segment.id) for segment in segments)]


def _state_files(disk: Disk, store_files: Callable[[str], Collection[str]]) -> list[str]:
    current_path = f"{STATE_PATH}/CURRENT"
    if not disk.exists(current_path):
        return [current_path]
    current = read_current(disk, current_path)
    if current.quarantined is not None:  # a snapshot replaces it anyway
        return []
    store_path = f"{STATE_PATH}/{current.generation}"
    return [f"{store_path}/{name}" for name in sorted(store_files(store_path))]
