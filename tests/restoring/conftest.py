"""The destinations of backups."""

import pytest

from tests.backup.conftest import s3, sftp

__all__ = ["s3", "sftp"]


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "my backups").mkdir()
    return tmp_path / "my backups"
