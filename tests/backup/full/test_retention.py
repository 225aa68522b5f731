"""Retention deletes only this cluster's older scheduled backups, and only after a newer one has verified."""

import shutil
from contextlib import suppress
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

from raftkv.backup.full import retention
from raftkv.backup.full.archive import Backup
from raftkv.backup.full.manifest import MANIFEST_FILE
from raftkv.backup.full.retention import BackupSet, name_of
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError
from tests.backup.samples import CLUSTER_ID, PASSPHRASE, backed_up, filled, pages_of, source_of

STORE = filled().store


def add(where, created_ms, cluster_id=CLUSTER_ID):
    source = source_of(STORE, created_ms, cluster_id)
    BackupSet(locate(str(where)), "raftkv", cluster_id).add(source, pages_of(STORE), None)
    return source


def ours(where):
    return BackupSet(locate(str(where)), "raftkv", CLUSTER_ID)


@pytest.mark.parametrize("url", ["{}", "memory://{}"])
def test_the_newest_backups_are_kept(tmp_path, url):
    """Older ones go, with their directories."""
    where = url.format(tmp_path)
    sources = [add(where, second * 1000) for second in range(1, 6)]
    ours(where).prune(sources[-1], keep=2)
    assert sorted(locate(where).names()) == [name_of(source) for source in sources[-2:]]
    assert ours(where).newest_ms(10_000) == 5000


def test_a_new_backup_that_has_been_deleted_does_not_replace_an_older_one():
    with TemporaryDirectory() as where:  # a mutant calls this test, without fixtures
        oldest, older, newest = (add(where, second * 1000) for second in range(1, 4))
        shutil.rmtree(f"{where}/{name_of(newest)}")
        assert ours(where).prune(newest, keep=1) == [name_of(oldest)]
        assert locate(where).names() == [name_of(older)]


def test_the_backups_of_another_cluster_stay(tmp_path):
    """They have the same cluster id. Without a unique id, a backup is ours only if it shares a member with us."""
    origins = [("", ()), ("", (7, 8)), ("cd" * 16, (1, 2)), ("", (2, 3)), ("ef" * 16, (5, 6)), ("ef" * 16, (1, 2))]
    sources = [
        replace(source_of(STORE, 1000 * second), unique_id=unique_id, incarnations=incarnations)
        for second, (unique_id, incarnations) in enumerate(origins, 1)
    ]
    backups = BackupSet(locate(str(tmp_path)), "raftkv", CLUSTER_ID, sources[-1].origin)
    for source in sources:
        backups.add(source, pages_of(STORE), None)
    assert backups.newest_ms(3000) == 0
    assert backups.prune(sources[-1], keep=1) == [name_of(sources[4]), name_of(sources[3])]
    assert backups.unrelated() == [name_of(source) for source in sources[2::-1]]


def test_files_that_are_not_ours_stay(tmp_path):
    """Manual backups, other clusters' backups, copies, links and added files survive, even under names like ours."""
    directory = tmp_path / "backups"

    def path(created_ms):
        return directory / name_of(source_of(STORE, created_ms))

    add(directory, 1000, CLUSTER_ID[:8] + "0" * 24)
    backed_up(path(2000), STORE, created_ms=2000)
    add(directory, 3000)
    shutil.copytree(path(3000), directory / "keep-this")
    shutil.copytree(path(3000), path(4000))
    (path(3000) / "notes.txt").write_text("mine")
    path(5000).symlink_to(tmp_path / "elsewhere" / name_of(add(tmp_path / "elsewhere", 5000)))
    path(6000).write_text("a file")
    path(7000).mkdir()
    (path(7000) / "data.bin").write_bytes(b"interrupted")
    newest = add(directory, 8000)
    before = set(tmp_path.rglob("*"))
    ours(directory).prune(newest, keep=1)
    deleted = {path(3000) / "data.bin", path(3000) / "manifest.json", path(7000), path(7000) / "data.bin"}
    assert before - set(tmp_path.rglob("*")) == deleted


def test_the_backup_that_was_verified_is_never_deleted(tmp_path):
    """Backups that a wrong clock dated in the future neither displace it nor postpone the next."""
    add(tmp_path, 900_000)
    now = add(tmp_path, 1000)
    assert ours(tmp_path).prune(now, keep=1) == []
    assert ours(tmp_path).newest_ms(2000) == 1000
    Backup(locate(str(tmp_path / name_of(now)))).verify()


def test_a_backup_that_does_not_read_back_does_not_count(tmp_path):
    """It is deleted, and the previous one remains the newest."""
    add(tmp_path, 1000)
    source = source_of(STORE, 2000)

    def damage(rows, total):
        if (tmp_path / name_of(source) / "manifest.json").exists():
            (tmp_path / name_of(source) / "data.bin").write_bytes(b"lost by the disk")

    with pytest.raises(BackupError):
        ours(tmp_path).add(source, pages_of(STORE), None, damage)
    assert ours(tmp_path).newest_ms(9000) == 1000


def test_opening_the_destination_names_the_newest_scheduled_backup_of_each_cluster(tmp_path):
    """Not a manual or an incomplete one, and whatever the order of the clusters' names."""
    _, newest, incomplete = (name_of(add(tmp_path, second * 1000)) for second in (1, 3, 4))
    shutil.copytree(tmp_path / incomplete, tmp_path / "test")
    (tmp_path / incomplete / MANIFEST_FILE).unlink()
    other = replace(source_of(STORE, 2000, "ee" * 16), cluster_name="shop", first_cluster_id="ee" * 16)
    ours(tmp_path).add(other, pages_of(STORE), None)
    with pytest.raises(BackupError) as raised:
        Backup(locate(str(tmp_path)))
    named = [part.split()[0].rstrip(")") for part in str(raised.value).split(f"{tmp_path}/")[1:]]
    assert named == [newest, name_of(other)]


@pytest.mark.parametrize(("error", "count"), [(PermissionError, 2), (TimeoutError, 1)])
def test_a_private_backup_of_another_account_does_not_stop_plain_ones(tmp_path, monkeypatch, error, count):
    """A backup that the store merely fails to return does, because it may be encrypted."""
    first, find_manifest = name_of(add(tmp_path, 1000)), retention.find_manifest

    def refusing(location):
        with retention.reported(location, "read"):
            if first in str(location):
                raise error
        return find_manifest(location)

    monkeypatch.setattr(retention, "find_manifest", refusing)
    with suppress(BackupError):
        add(tmp_path, 2000)
    assert len(list(tmp_path.iterdir())) == count


def test_no_plain_backup_follows_an_encrypted_one(tmp_path):
    plain, encrypted = add(tmp_path, 1000), source_of(STORE, 2000)
    BackupSet(locate(str(tmp_path)), "raftkv", CLUSTER_ID).add(encrypted, pages_of(STORE), PASSPHRASE)
    with pytest.raises(BackupError, match="passphrase"):
        add(tmp_path, 3000)
    assert sorted(path.name for path in tmp_path.iterdir()) == [name_of(plain), name_of(encrypted)]
