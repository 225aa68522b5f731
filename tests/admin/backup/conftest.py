"""The destinations of backups."""

import pytest

from tests.backup.conftest import s3

__all__ = ["s3"]


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "my backups").mkdir()
    return tmp_path / "my backups"
