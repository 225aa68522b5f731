"""The settings that an operator has stored in the cluster with `raftkv config set`. They override the nodes' own.

An entry replaces all of them at once (`Batch.settings`). No command does, so no client can. Applying an entry never
depends on them; the nodes read them from the state (`node.stored_settings`).
"""

from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from raftkv.errors import StateDamaged

SETTINGS_ROW: Final = b"msettings"
BACKUP_NUMBERS: Final = ("backup_log_ms", "backup_every_ms", "backup_keep")
NUMBERS: Final = (
    *BACKUP_NUMBERS,
    "quota_bytes",
    "history_ms",
    "remove_member_after_ms",
    "min_voters",
    "leader_moves_after_ms",
)


class ClusterSettings(Struct, frozen=True, omit_defaults=True):
    """The stored values. The names of the fields are a stored format.

    Attributes:
        numbers: those of `NUMBERS` that are set.
        backup_to: the location without its login, or empty.
        key_fingerprint: identifies the passphrase of the backups (`backup.encryption.fingerprint`), or empty.
        moving_from: while a change of the location is unfinished, the locations that the backup has left. The leader
            finishes it (`server.backup.move`).
        dropped_backup_to: the stored location of the cluster that this one was restored from.
    """

    numbers: dict[str, int] = {}
    backup_to: str = ""
    key_fingerprint: bytes = b""
    moving_from: tuple[str, ...] | None = None
    dropped_backup_to: str = ""

    def moved_to(self, location: str, own: str) -> ClusterSettings:
        """Return the settings that begin a move to `location`, or with an empty one, to the leader's `own`.

        If that is empty too, the backups end. The move then waits until the cluster has a location again.
        """
        wanted = replace(self, backup_to=location, dropped_backup_to="")
        if not (location or self.backup_to or self.moving_from is not None):
            return wanted
        left = {*(self.moving_from or ()), self.backup_to or own} - {"", location or own}
        return replace(wanted, moving_from=tuple(sorted(left)))

    def restored(self, *, new_cluster: bool, keeps_location: bool) -> ClusterSettings:
        """Return what a restored cluster inherits. A mere copy must not supersede the original's backup."""
        if new_cluster:
            return ClusterSettings({name: value for name, value in self.numbers.items() if name not in BACKUP_NUMBERS})
        if keeps_location:  # and with it an unfinished move, whose old locations may have no mark yet
            return self
        return replace(self, backup_to="", moving_from=None, dropped_backup_to=self.backup_to or self.dropped_backup_to)


NO_SETTINGS: Final = ClusterSettings()


def encode_settings(settings: ClusterSettings) -> bytes:
    """Return the row. Equal settings have equal rows."""
    return msgspec.msgpack.encode(settings, order="deterministic")


def decode_settings(row: bytes | None) -> ClusterSettings:
    """Decode the row, which may be absent. Raises `StateDamaged`."""
    try:
        return NO_SETTINGS if row is None else msgspec.msgpack.decode(row, type=ClusterSettings)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StateDamaged(
            "the cluster's settings in the state are corrupt; restart the node to fetch the state from a peer"
        ) from error
