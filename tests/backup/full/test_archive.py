"""The backup format: what is written reads back, and nothing else verifies."""

import shutil
import stat
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftkv.backup.full.archive import Backup, read_manifest, write_backup
from raftkv.backup.full.manifest import encode_body, encode_file
from raftkv.backup.full.pages import PAGE_BYTES
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError, InvalidSettings
from tests.backup.samples import PASSPHRASE, backed_up, filled, pages_of, source_of
from tests.kv.driver import rows_of

RECORDED = Path(__file__).parent / "format-1"


def read_back(location, passphrase=None):
    return [row for page in Backup(location, passphrase).rows() for row in page.items()]


@pytest.mark.parametrize("url", ["{}", "file://{}", "memory://{}"])
def test_all_rows_read_back(tmp_path, url):
    """Many small rows and rows larger than a page survive, at a path and at URLs."""
    driver = filled(1200)
    driver.write([b"SET", b"large", bytes(2 * PAGE_BYTES)], "HSET h f v", "RAFTKV.REGISTRY.PUT a b")
    location = backed_up(url.format(tmp_path / "new/backup"), driver.store)
    assert read_back(location) == rows_of(driver.store)


@pytest.mark.long
def test_every_changed_missing_or_added_byte_is_found(tmp_path):
    """No byte of either file is outside the checks."""
    location = backed_up(tmp_path, filled(1).store)
    for path in tmp_path.iterdir():
        good = path.read_bytes()
        flips = [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in range(len(good))]
        for damaged in (*flips, good[:-1], good[:5], b"", good + b"\n"):
            path.write_bytes(damaged)
            with pytest.raises(BackupError):
                read_back(location)
        path.unlink()
        with pytest.raises(BackupError):
            read_back(location)
        path.write_bytes(good)
    assert read_back(location)


def test_a_manifest_must_describe_its_data(tmp_path):
    """A valid checksum does not hide another digest, row count, data file or format."""
    location = backed_up(tmp_path, filled().store)
    good = read_manifest(location).manifest
    for change, message in (
        ({"source": replace(good.source, digest="0" * 32)}, "digest"),
        ({"rows": good.rows + 1}, "checksum"),
        ({"data_sha256": "0" * 64}, "checksum"),
        ({"version": 2}, "upgrade"),
        ({"source": replace(good.source, machine_version=99)}, "upgrade"),
    ):
        (tmp_path / "manifest.json").write_bytes(encode_file(encode_body(replace(good, **change)), ""))
        with pytest.raises(BackupError, match=message):
            read_back(location)


def test_an_interrupted_backup_never_verifies(tmp_path):
    """There is no manifest while pages are written, and an interruption leaves nothing."""
    store, location = filled(600).store, locate(str(tmp_path / "backup"))

    def interrupted():
        yield from pages_of(store)
        with pytest.raises(BackupError, match="incomplete"):
            Backup(location)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write_backup(location, source_of(store), interrupted())
    assert not list(tmp_path.iterdir())


def test_nothing_is_overwritten(tmp_path):
    """A directory with a backup or with other files is refused, and stays as it is."""
    store = filled().store
    location = backed_up(tmp_path / "backup", store)
    for used in (tmp_path / "backup", tmp_path):
        with pytest.raises(BackupError, match="already holds"):
            backed_up(used, filled(5).store)
    assert read_back(location) == rows_of(store)
    with pytest.raises(BackupError, match="holds backups"):
        Backup(locate(str(tmp_path)))
    if sys.platform != "win32":
        assert {stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "backup").iterdir()} == {0o600}


@pytest.mark.long
def test_encryption_needs_the_key_and_signs_the_manifest(tmp_path):
    """Only the right key opens a backup, and its manifest cannot be changed without the key."""
    store = filled().store
    location = backed_up(tmp_path / "secret", store, PASSPHRASE)
    assert read_back(location, PASSPHRASE) == rows_of(store)
    for passphrase, message in ((None, "is encrypted"), (PASSPHRASE + b"!", "key is wrong")):
        with pytest.raises(BackupError, match=message):
            Backup(location, passphrase)
    with pytest.raises(BackupError, match="not encrypted"):
        Backup(backed_up(tmp_path / "plain", store), PASSPHRASE)
    found = read_manifest(location)
    (tmp_path / "secret/manifest.json").write_bytes(encode_file(encode_body(replace(found.manifest, salt=None)), ""))
    with pytest.raises(BackupError, match="damaged"):
        read_back(location)


@pytest.mark.long
def test_a_backup_of_format_1_stays_readable(tmp_path):
    """A recorded, encrypted backup pins the layout of both files and the derivation of the keys."""
    shutil.copytree(RECORDED, tmp_path / "copy")
    assert any(value.endswith(b"secret-value-2") for _, value in read_back(locate(str(tmp_path / "copy")), PASSPHRASE))


def test_an_unusable_url_is_named_without_its_credentials():
    """The error names the protocol, but neither the password nor the query."""
    with pytest.raises(InvalidSettings, match="nosuch") as raised:
        locate("nosuch://user:hunter2@host/path?token=hunter2")
    assert "hunter2" not in str(raised.value)
