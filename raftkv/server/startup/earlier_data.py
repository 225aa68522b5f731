"""The data that a node finds in its directory, if it has `take_over` or had it in its last run.

Another instance may have written since, so such a node restores the backup, unless it only moves within its program.

Invariants:

- The data is replaced only if the backup has all that is known to have been acknowledged from it.
- It is moved to a hidden subdirectory. That is deleted at the next start, but never if it was written without `take_over`.
  The former is `.previous`, and the latter `.before-take-over-*`, which the operator may delete.
"""

import re
import secrets
from contextlib import closing, suppress
from typing import Final

from raftkv.backup.continuous.catalog import short_id
from raftkv.backup.restore.replay import Replay
from raftkv.errors import InvalidSettings, RaftkvError
from raftkv.server.startup.moving import is_node_data
from raftkv.storage.damaged import NOTE_PATH, STATE_PATH
from raftkv.storage.disk import OsDisk, read_file, replace_file, sync_directory
from raftkv.storage.identity import load_identity
from raftkv.storage.restore_marks import DESCENT_PATH, REFUSED_PATH, TAKE_OVER_PATH
from raftkv.storage.wal.wal import Wal, WalSettings

PREVIOUS: Final = ".previous"
BEFORE_TAKE_OVER: Final = ".before-take-over-"
_CLAIM_PATH: Final = ".claim"
_MOVING: Final = ".moving"
"""The prefix of such a subdirectory while it is being filled."""
_MAX_BYTES: Final = 4096
_OTHER_DATA: Final = (DESCENT_PATH, REFUSED_PATH)
_ACKNOWLEDGED: Final = re.compile(r"([0-9]{20}) (\S+)\n")


class EarlierData:
    """The locked directory `disk`. `has_unmarked_data` says that it was written without `take_over`."""

    def __init__(self, disk: OsDisk, wal_settings: WalSettings, *, has_unmarked_data: bool = False) -> None:
        self._disk = disk
        self._root = disk.root
        self._wal_settings = wal_settings
        self.has_unmarked_data = has_unmarked_data

    def last_claim(self) -> str:
        """Return the last claim that was made from this directory, or an empty string."""
        return self._read(_CLAIM_PATH).strip()

    def note_claim(self, claim: str) -> None:
        """See `LocalData`."""
        replace_file(self._disk, _CLAIM_PATH, f"{claim}\n".encode())

    def note_acknowledged(self, log: str, index: int) -> None:
        """Record that `log` has reached `index`. It is not synced, because it only detects a backup that lost files."""
        with suppress(OSError), (self._root / TAKE_OVER_PATH).open("r+b") as file:
            file.write(f"{index:020} {log}\n".encode())

    def intact_log(self) -> str:
        """Return the log to which the node last uploaded, or an empty string if its data may be incomplete."""
        disk, found = self._disk, _ACKNOWLEDGED.match(self._read(TAKE_OVER_PATH))
        with suppress(RaftkvError):
            if found and load_identity(disk) and disk.exists(f"{STATE_PATH}/CURRENT") and not disk.exists(NOTE_PATH):
                with closing(Wal.open(disk, self._wal_settings)) as wal:
                    return found[2] if wal.recovered.last.index >= int(found[1]) else ""
        return ""

    def check_covered_by(self, replay: Replay | None) -> None:
        """See `LocalData`."""
        if self.has_unmarked_data and (replay is None or not self._is_backed_up(replay)):
            raise InvalidSettings(
                f"{self._root} was written without --take-over, and the backup may lack some of its writes. Start the "
                "node once without that setting, and stop it when its backup has caught up; or move the directory away"
            )
        found = _ACKNOWLEDGED.match(self._read(TAKE_OVER_PATH))
        if found is not None and (replay is None or not _reaches(replay, found[2], int(found[1]))):
            raise InvalidSettings(
                f"the backup lacks writes that were acknowledged from {self._root}; check --backup-to. To continue with "
                f"the directory's data, delete its file {TAKE_OVER_PATH}, and start once without --take-over and with "
                "an empty backup location. To continue with the backup, move the directory away"
            )

    def _is_backed_up(self, replay: Replay) -> bool:
        identity = load_identity(self._disk)
        with closing(Wal.open(self._disk, self._wal_settings)) as wal:
            last = wal.recovered.last.index
        return identity is not None and any(
            log.source and identity.incarnation in log.source.incarnations and _reaches(replay, name, last)
            for name, log in replay.catalog.logs.items()
            if short_id(name) == identity.cluster_id.hex()[:8] and not log.is_empty()
        )

    def move_aside(self) -> None:
        """Empty the directory for the restored state."""
        if self._names():
            name = f"{BEFORE_TAKE_OVER}{secrets.token_hex(4)}" if self.has_unmarked_data else PREVIOUS
            if self._disk.exists(name):
                self._disk.remove_tree(name)
            (self._root / f"{_MOVING}{name}").mkdir(0o700)
            self.finish_moving()

    def finish_moving(self) -> None:
        """Complete a `move_aside` that has begun."""
        for moving in self._root.glob(f"{_MOVING}.*"):
            for name in self._names():
                (self._root / name).rename(moving / name)
            sync_directory(moving)
            moving.rename(self._root / moving.name.removeprefix(_MOVING))
            sync_directory(self._root)

    def mark(self, *, takes_over: bool) -> None:
        """Record whether the next data in the emptied directory is written with `take_over`."""
        if not takes_over:
            (self._root / TAKE_OVER_PATH).unlink()
            sync_directory(self._root)
        elif not self._disk.exists(TAKE_OVER_PATH):
            replace_file(self._disk, TAKE_OVER_PATH, b"")

    def _names(self) -> list[str]:
        """Return the node's own entries. A program may keep other files in the directory."""
        return [name for name in self._disk.list("") if is_node_data(name) or name in _OTHER_DATA]

    def _read(self, name: str) -> str:
        return read_file(self._disk, name, _MAX_BYTES).decode(errors="replace") if self._disk.exists(name) else ""


def _reaches(replay: Replay, log: str, index: int) -> bool:
    """Return whether the newest state is, or descends from, the entry `index` of `log`."""
    if replay.log.name == log:
        return replay.plan.place.index >= index
    if reached := [ancestor.index for ancestor in replay.log.ancestors if ancestor.log == log]:
        return max(reached) >= index
    # Retention has deleted that log. The names of all epochs of a cluster end with its unique id.
    return replay.log.name[-8:] == log[-8:] and replay.plan.place.index > index
