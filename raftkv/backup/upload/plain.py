"""Keeps a node without the passphrase from uploading plain data among encrypted backups.

The newest full backup decides (`raftkv.backup.full.retention`). A short first run may have left only log segments.
"""

from contextlib import suppress

from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import DamagedLogSegment, OtherKey
from raftkv.backup.full.retention import check_plain_upload, no_passphrase


def check_plain_log(log: Log, cluster_name: str) -> None:
    """Raise `BackupError` if the location of `log`, which has no passphrase, holds encrypted data. Blocks."""
    if not check_plain_upload(log.root, cluster_name) and (segment := log.newest()) is not None:
        try:
            with suppress(DamagedLogSegment), log.unless_archived(segment):
                log.read(segment)
        except OtherKey:
            raise no_passphrase(log.root) from None
