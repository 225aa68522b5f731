"""Backups through the real paramiko."""

import gc
import traceback

import pytest

from raftkv.backup.archive import Backup
from raftkv.backup.location import locate
from raftkv.backup.retention import BackupSet, name_of
from raftkv.errors import BackupError
from tests.backup.samples import CLUSTER_ID, backed_up, filled, pages_of, source_of
from tests.kv.driver import START_MS
from tests.waiting import wait_until

pytestmark = pytest.mark.long


def test_user_password_port_and_path_are_used(sftp):
    """They are percent-decoded, and the connection is closed with the location."""
    Backup(backed_up(sftp.url("/new/a b?#@"), filled().store)).verify()
    assert sorted(path.name for path in (sftp.root / "new/a b?#@").iterdir()) == ["data.bin", "manifest.json"]
    gc.collect()
    wait_until("the connection to be closed", lambda: not sftp.connections)


def test_a_key_in_the_home_directory_replaces_the_password(sftp, tmp_path):
    """The URL then holds no secret."""
    sftp.client_key = sftp.host_key.generate()
    (tmp_path / ".ssh").mkdir()
    sftp.client_key.write_private_key_file(tmp_path / ".ssh/id_ecdsa")
    Backup(backed_up(sftp.url("/monday", password=None), filled().store)).verify()
    assert (sftp.root / "monday/manifest.json").exists()


@pytest.mark.parametrize("path", ["", "/", "/daily/"])
def test_retention_deletes_old_backups(sftp, path):
    """The destination may be the server's root."""
    backups, store = BackupSet(locate(sftp.url(path)), "raftkv", CLUSTER_ID), filled().store
    old, new = source_of(store), source_of(store, created_ms=START_MS + 1)
    for source in (old, new):
        backups.add(source, pages_of(store), None)
    assert backups.prune(new, keep=1) == [name_of(old)]
    assert [entry.name for entry in (sftp.root / path.strip("/")).iterdir()] == [name_of(new)]


def test_a_failed_write_leaves_nothing(sftp):
    """The server's disk is full."""
    sftp.max_file_bytes = -1
    with pytest.raises(BackupError):
        backed_up(sftp.url("/monday"), filled().store)
    assert not list(sftp.root.iterdir())


def test_a_wrong_password_is_not_shown(sftp):
    """The error names the cause."""
    url = sftp.url("/monday", password="wrong-hunter2")
    with pytest.raises(BackupError, match="Authentication") as raised:
        locate(url)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))
