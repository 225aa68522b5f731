"""The file that a cluster leaves in a location when its backup moves elsewhere.

It stops uploads and the restore of "the newest state" there, because both would use a stale backup. It is a JSON object
with the new location of each cluster that has left, by name, since several clusters may share a location.
Changing it needs no right to delete, and never leaves the location without the marks that remain.
"""

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.backup.stores.location import Location, MissingBucket, reported
from raftkv.errors import BackupError

MOVED_FILE: Final = "moved"
MAX_MOVED_BYTES: Final = 64 << 10
WAY_OUT: Final = f"choose a location with `raftkv config set backup_to`, or delete the file {MOVED_FILE} there"


def decode_moves(data: bytes) -> dict[str, str] | None:
    """Return the content of the file, or None if it is damaged."""
    try:
        return msgspec.json.decode(data, type=dict[str, str])
    except ValueError, RecursionError:
        return None


def _read(location: Location) -> dict[str, str] | None:
    with reported(location, f"read {MOVED_FILE} in"):
        try:
            return decode_moves(location.get(MOVED_FILE, MAX_MOVED_BYTES))
        except FileNotFoundError, MissingBucket, IsADirectoryError:
            return {}


def why_moved(location: Location, cluster_name: str) -> str:
    """Return that the backup of the cluster has left `location`; otherwise "". Blocks, and raises `BackupError`."""
    moves = _read(location)
    if moves is None:
        return f"a backup has moved away from {location}, and the file {MOVED_FILE} there is damaged"
    return f"the backup has moved from {location} to {moves[cluster_name]}" if cluster_name in moves else ""


def check_not_moved(location: Location, cluster_name: str) -> None:
    """Raise `BackupError` if the cluster must not upload to `location`. The message ends with `WAY_OUT`."""
    if reason := why_moved(location, cluster_name):
        raise BackupError(f"{reason}; {WAY_OUT}")


def record_move(location: Location, cluster_name: str, to: str | None) -> None:
    """Record where the cluster's backup has gone, or with None, that it is back. Blocks, and raises `BackupError`."""
    before = _read(location)
    moves = {name: other for name, other in (before or {}).items() if name != cluster_name}
    if to is not None:
        moves[cluster_name] = to
    if moves == before:
        return
    with reported(location, f"write {MOVED_FILE} in"):
        if not moves:
            with suppress(OSError):  # a key that may not delete may still overwrite
                location.delete(MOVED_FILE)
                return
        data = msgspec.json.encode(moves) + b"\n"
        if before == {}:
            with suppress(FileExistsError):
                with location.create(MOVED_FILE) as file:  # and the directory
                    file.write(data)
                return
        location.overwrite(MOVED_FILE, data)
