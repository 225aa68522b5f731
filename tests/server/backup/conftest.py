"""The servers that backups are written to."""

from tests.backup.conftest import s3, sftp

__all__ = ["s3", "sftp"]
