"""Decides what the files that are missing from a data directory mean for the node's next start.

No node starts without its log. An incomplete state is rebuilt, unless it is the only copy.
"""

from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path

from msgspec import Struct

from raftkv.errors import InvalidSettings, StorageError
from raftkv.node.repair.fork import INTENT_PATH
from raftkv.node.repair.startup import ONLY_COPY_ADVICE, is_only_voter
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.server.startup.moving import LEAVING_PATH
from raftkv.storage.disk import Disk, OsDisk
from raftkv.storage.identity import identity_exists
from raftkv.storage.missing_files import described, missing_log_files, missing_state_files
from raftkv.storage.state.rocksdb import RocksEngine
from raftkv.storage.wal.replay import survey_log


class MissingFiles(Struct, frozen=True):
    """The `paths` that are missing from a data directory, and whether a start fails without them."""

    paths: list[str] = []
    prevent_start: bool = False


def find_missing(
    disk: Disk, store_files: Callable[[str], Collection[str]], is_only_copy: Callable[[], bool]
) -> MissingFiles:
    """Return what is missing. See `missing_state_files` and `recovery.startup.is_only_copy` for the arguments.

    Raises:
        StorageError: the directory cannot be read.
    """
    if disk.exists(LEAVING_PATH) or disk.exists(INTENT_PATH):  # the next start replaces the files
        return MissingFiles()
    if paths := missing_log_files(disk):
        return MissingFiles(paths, prevent_start=True)
    if identity_exists(disk) and (paths := missing_state_files(disk, store_files)):
        return MissingFiles(paths, prevent_start=is_only_copy())
    return MissingFiles()


def check_files(name: str, data_dir: Path) -> list[str]:
    """Look for missing files in the directory of the node `name`, from another process. Return warnings.

    Raises:
        InvalidSettings: the node would not start.
    """
    if not data_dir.is_dir():
        return []
    try:
        disk = OsDisk(data_dir)
        missing = find_missing(disk, RocksEngine(data_dir).needed_files, partial(_is_only_copy, disk, name))
    except StorageError as error:
        return [f"the files in {data_dir} could not be checked: {error}"]
    if not missing.paths:
        return []
    problem = f"{described(missing.paths)} from {data_dir}"
    if missing.prevent_start:
        raise InvalidSettings(
            f"{problem}. If the node still runs, first save its data with `raftkv backup create`. If the other nodes "
            f"have a leader, start this one with an empty directory and run `raftkv member replace {name}`. Without "
            f"one: {ONLY_COPY_ADVICE}"
        )
    return [f"{problem}; the next start rebuilds the state from the log or from another node"]


def _is_only_copy(disk: Disk, name: str) -> bool:
    survey = survey_log(disk, WAL_SETTINGS)
    for file in survey.files.values():
        file.close()
    log = survey.index
    configuration = log.configurations[-1][1] if log.configurations else log.begin.configuration
    return log.begin.index > 0 and is_only_voter(configuration, name)
