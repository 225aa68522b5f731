"""The servers that backups are written to."""

import pytest

from tests.backup.s3_server import serving_s3


@pytest.fixture
def s3(monkeypatch):
    """Provide an `S3Server`, which s3fs uses."""
    with serving_s3(monkeypatch) as server:
        yield server


@pytest.fixture
def sftp(tmp_path, monkeypatch):
    """Provide an `SftpServer`."""
    from tests.backup.sftp_server import serving_sftp  # paramiko is slow to import

    with serving_sftp(tmp_path, monkeypatch) as server:
        yield server
