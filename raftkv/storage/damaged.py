"""Sets a damaged state store aside. It is never repaired in place.

The state can be rebuilt: it is the result of applying the log, and every other node has a copy. So a node with a
damaged state starts with an empty one, and replays its log or requests a snapshot. The damaged files are kept in
`state.damaged` for diagnosis, until the state is damaged again or the node needs their space. If they cannot be removed
(for example, because their owner was changed), they stay and the next directory gets a numbered name, so that
diagnostic files never stop a node.

Damage may be noticed long after startup, when a block is first read. The node then writes a marker file and stops, so
that the next start does not trust the same files.
"""

import re

from raftkv.errors import StorageError, Unreadable
from raftkv.storage.disk import Disk, read_file, replace_file

STATE_PATH = "state"
NOTE_PATH = "state/DAMAGED"
ASIDE_PATH = "state.damaged"
_ASIDE = re.compile(re.escape(ASIDE_PATH) + r"(-[0-9]+)?")
_MAX_NOTE_BYTES = 4096


def mark_damaged(disk: Disk, reason: str) -> None:
    """Write the marker that reports the damage and its `reason` to the next start.

    Raises:
        StorageError: the marker could not be written.
    """
    replace_file(disk, NOTE_PATH, reason.encode()[:_MAX_NOTE_BYTES])


def damage_reason(disk: Disk) -> str | None:
    """Return the reason in the marker file, or None if there is no marker."""
    if not disk.exists(NOTE_PATH):
        return None
    try:
        return read_file(disk, NOTE_PATH, _MAX_NOTE_BYTES).decode("utf-8", "replace")
    except Unreadable as error:
        return str(error)


def set_aside(disk: Disk) -> str:
    """Durably rename the state directory to `ASIDE_PATH`, numbered if that is taken. Return the new path.

    Raises:
        StorageError: the rename failed. After a restart, the directory has either name.
    """
    taken = list_set_aside(disk)
    path, number = ASIDE_PATH, 1
    while path in taken:
        number += 1
        path = f"{ASIDE_PATH}-{number}"
    disk.rename(STATE_PATH, path)
    disk.sync_directory("")
    return path


def list_set_aside(disk: Disk) -> list[str]:
    """Return the paths of the states that were set aside. Those that an operator has renamed are not included."""
    return [name for name in disk.list("") if _ASIDE.fullmatch(name)]


def discard_set_aside(disk: Disk) -> bool:
    """Delete the states that were set aside, to free their space. Return whether there were any.

    Raises:
        StorageError: some could not be removed. The others were.
    """
    failure: StorageError | None = None
    paths = list_set_aside(disk)
    for path in paths:
        try:
            disk.remove_tree(path)
        except StorageError as error:
            failure = failure or error
    if failure is not None:
        raise failure
    return bool(paths)
