"""Backups through the real paramiko."""

import gc
import os
import random
import traceback

import pytest

from raftkv.backup.full.archive import Backup
from raftkv.backup.full.retention import BackupSet, name_of
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError, InvalidSettings
from tests.backup.samples import CLUSTER_ID, backed_up, filled, pages_of, source_of
from tests.kv.driver import START_MS
from tests.waiting import wait_until

pytestmark = pytest.mark.long

# As in raftkv.backup.stores.sftp_files, whose import of paramiko would slow down the collection of tests.
BLOCK_BYTES = 32 << 10
MAX_IN_FLIGHT = 64


def test_user_password_port_and_path_are_used(sftp):
    """They are percent-decoded, and the connection is closed with the location."""
    Backup(backed_up(sftp.url("/new/a b?#@"), filled().store)).verify()
    assert sorted(path.name for path in (sftp.root / "new/a b?#@").iterdir()) == ["data.bin", "manifest.json"]
    gc.collect()
    wait_until("the connection to be closed", lambda: not sftp.connections)


def test_a_key_in_the_home_directory_replaces_the_password(sftp, tmp_path):
    """The URL then holds no secret."""
    sftp.client_key = sftp.host_key.generate()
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


def test_a_path_may_hold_an_at_sign(sftp):
    """Messages show the whole path."""
    location = backed_up(sftp.url("/") + "ops@example/monday", filled().store)
    assert (sftp.root / "ops@example/monday/manifest.json").exists()
    assert str(location) == f"sftp://127.0.0.1:{sftp.server_address[1]}/ops@example/monday"


def test_a_backup_has_the_modes_of_a_local_one(sftp, tmp_path):
    """The files are private from their creation: this server cannot change a mode."""

    def modes(root):
        return {path.relative_to(root): path.stat().st_mode for path in root.rglob("*")}

    backed_up(sftp.url("/new/monday"), filled().store)
    backed_up(str(tmp_path / "local/new/monday"), filled().store)
    assert modes(sftp.root) == modes(tmp_path / "local")


@pytest.mark.parametrize("max_read_bytes", [BLOCK_BYTES, 20_000])
@pytest.mark.parametrize("size", [0, BLOCK_BYTES, 2 * MAX_IN_FLIGHT * BLOCK_BYTES + 1])
def test_a_file_is_read_back_unchanged(sftp, size, max_read_bytes):
    """A server may return less than was requested."""
    sftp.max_read_bytes = max_read_bytes
    location, data = locate(sftp.url("/")), random.Random(1).randbytes(size)
    with location.create("file") as file:
        file.write(data[:5])
        file.write(data[5:])
    assert (sftp.root / "file").read_bytes() == data
    with location.read("file") as file:
        assert b"".join(iter(lambda: file.read(100_000), b"")) == data


def test_the_reader_is_a_bounded_distance_ahead(sftp):
    """A slow restore must not collect the backup in memory."""
    (sftp.root / "file").write_bytes(bytes(3 * MAX_IN_FLIGHT * BLOCK_BYTES))
    location = locate(sftp.url("/"))
    with location.read("file") as file:
        file.read(10 * BLOCK_BYTES)
    assert MAX_IN_FLIGHT <= sftp.reads <= MAX_IN_FLIGHT + 10


def test_the_writer_is_a_bounded_distance_ahead(sftp):
    """It notices the failure of its first block only when it must wait for the reply."""
    sftp.max_file_bytes = -1
    location, sent = locate(sftp.url("/")), []
    with pytest.raises(OSError, match="Failure"), location.create("file") as file:
        sent.extend(file.write(b"x") for _ in range(2 * MAX_IN_FLIGHT))
    assert len(sent) == MAX_IN_FLIGHT


def test_a_failure_of_the_last_block_is_reported(sftp):
    """Its reply arrives after the last call of `write`."""
    sftp.max_file_bytes = BLOCK_BYTES
    location = locate(sftp.url("/"))
    with pytest.raises(OSError, match="Failure"), location.create("file") as file:
        file.write(bytes(3 * BLOCK_BYTES))


def test_the_configuration_of_fsspec_applies(sftp, tmp_path, monkeypatch):
    """That is the way to use a key outside ~/.ssh."""
    import fsspec

    sftp.client_key = sftp.host_key.generate()
    sftp.client_key.write_private_key_file(tmp_path / "key")
    monkeypatch.setitem(fsspec.config.conf, "sftp", {"key_filename": str(tmp_path / "key")})
    assert locate(sftp.url("/", password=None)).names() == []


def test_an_unknown_host_is_refused_before_the_login(sftp):
    """The error has the fingerprint to check."""
    sftp.make_known()
    with pytest.raises(BackupError, match="known_hosts") as raised:
        locate(sftp.url("/monday"))
    assert sftp.host_key.fingerprint in str(raised.value)
    assert sftp.passwords == []


def test_a_chain_cannot_avoid_the_check_of_the_host_key(sftp):
    with pytest.raises(InvalidSettings, match="host key"):
        locate(f"simplecache::{sftp.url('/monday')}")
    assert sftp.passwords == []


@pytest.mark.parametrize("known_by", ["an old and a new key", "its second key"])
def test_a_known_host_is_accepted(sftp, known_by):
    """One matching line is enough, even for a type of key that paramiko does not prefer."""
    from paramiko import RSAKey

    if known_by == "its second key":
        sftp.further_host_keys = [RSAKey.generate(2048)]
        sftp.make_known(*sftp.further_host_keys)
    else:
        sftp.make_known(sftp.host_key.generate(), sftp.host_key)
    assert locate(sftp.url("/")).names() == []


@pytest.mark.parametrize("entry", ["another key", "another type", "revoked"])
def test_a_contradicting_host_key_is_refused_before_the_login(sftp, entry):
    """The server never sees the password."""
    if entry == "revoked":
        sftp.make_known(sftp.host_key, marker="@revoked")
    else:
        sftp.make_known(sftp.host_key.generate(bits=384 if entry == "another type" else 256))
    with pytest.raises(BackupError, match="known_hosts"):
        locate(sftp.url("/monday"))
    assert sftp.passwords == []


def test_a_url_can_give_the_group_access(sftp):
    umask = os.umask(0o002)
    try:
        location = backed_up(sftp.url("/monday") + "?access=group", filled().store)
    finally:
        os.umask(umask)
    modes = {path.name: path.stat().st_mode & 0o777 for path in sftp.root.rglob("*")}
    assert modes == {"monday": 0o770, "data.bin": 0o660, "manifest.json": 0o660}
    assert str(location).endswith("/monday")


def scheduled_backups(sftp, count):
    backups, store = BackupSet(locate(sftp.url("/")), "raftkv", CLUSTER_ID), filled().store
    sources = [source_of(store, created_ms=START_MS + number) for number in range(count)]
    for source in sources:
        backups.add(source, pages_of(store), None)
    return backups, sources


@pytest.mark.parametrize("fault", ["denied", "damaged"])
def test_an_unreadable_backup_is_named_before_an_older_one_is_suggested(sftp, fault):
    older, newest = map(name_of, scheduled_backups(sftp, 2)[1])
    if fault == "denied":
        sftp.denied = f"/{newest}"
    else:
        (sftp.root / newest / "manifest.json").write_text("{")
    with pytest.raises(BackupError, match=f"{newest}: .*{fault}") as raised:
        Backup(locate(sftp.url("/")))
    assert str(raised.value).endswith(sftp.url(f"/{older}", password="PASSWORD"))


def test_retention_reports_an_unreadable_backup_and_deletes_the_others(sftp):
    backups, (oldest, foreign, newest) = scheduled_backups(sftp, 3)
    sftp.denied = f"/{name_of(foreign)}"
    assert backups.prune(newest, keep=1) == [name_of(oldest)]
    [error] = backups.unreadable()
    assert error.endswith(f"{name_of(foreign)}: Permission denied")


def test_a_denied_directory_is_not_called_empty(sftp):
    backed_up(sftp.url("/monday"), filled().store)
    sftp.denied = "/monday"
    with pytest.raises(BackupError, match="monday: Permission denied"):
        Backup(locate(sftp.url("/")))


def test_a_directory_that_may_not_be_created_is_not_called_missing(sftp, monkeypatch):
    from paramiko import SFTP_PERMISSION_DENIED

    monkeypatch.setattr("tests.backup.sftp_server._Files.mkdir", lambda *_: SFTP_PERMISSION_DENIED)
    with pytest.raises(BackupError, match="Permission denied"):
        backed_up(sftp.url("/monday"), filled().store)
