"""What killed or overlapping runs leave in a location, and files that are not what they should be."""

import io

import pytest
from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import Header, log_name
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import framed, read_framed
from raftkv.backup.full.archive import no_progress
from raftkv.backup.full.retention import name_of
from raftkv.backup.restore.automatic import find_newest, publish
from raftkv.backup.stores.location import existing, locate
from raftkv.backup.upload.requests import Prune
from raftkv.errors import BackupError
from tests.backup.continuous.model import Cluster, Directory, heir_of


def file_of(source, name):
    return f"bucket/{name_of(source)}/{name}"


@pytest.mark.parametrize("length", [0, 5, 200, -4])
def test_a_torn_manifest_is_an_interrupted_backup(length):
    first, warnings = Cluster(), []
    first.upload()
    files, path = first.bucket.files, file_of(heir_of(first).back_up(), "manifest.json")
    files[path] = files[path][:length]
    assert first.bucket.restored(warnings=warnings) == first.state
    assert warnings


def test_a_first_run_that_completed_no_upload_is_followed_by_an_empty_start():
    first, warnings = Cluster(), []
    first.bucket.tear(first.upload())
    del first.bucket.files[file_of(first.back_up(), "manifest.json")]
    assert find_newest(first.bucket.root, None, "raftkv", warnings.append) is None
    assert len(warnings) == 2


def test_a_segment_that_was_being_uploaded_during_a_restore_is_a_fork_once_it_is_complete():
    first = Cluster()
    bucket, last = first.bucket, first.segments(2)[-1]
    whole = bucket.files[bucket.path_of(last)]
    bucket.tear(last)
    heir = heir_of(first)
    heir.back_up()
    assert bucket.restored() == heir.state
    bucket.files[bucket.path_of(last)] = whole
    with pytest.raises(BackupError, match="forked"):
        bucket.restored()


def test_an_audit_finds_that_a_full_backup_has_lost_its_data():
    cluster = Cluster()
    del cluster.bucket.files[file_of(cluster.back_up(), "data.bin")]
    cluster.segments(1)
    assert "data file" in cluster.audit().gap


def test_a_manifest_that_the_store_fails_to_return_keeps_its_segments(monkeypatch):
    cluster, read = Cluster(), Directory.read
    oldest = name_of(cluster.back_up())
    cluster.segments(3)
    cluster.back_up()
    before = {*cluster.bucket.files}

    def fail(directory, name):
        if oldest in str(directory):
            raise TimeoutError
        return read(directory, name)

    monkeypatch.setattr(Directory, "read", fail)
    with pytest.raises(BackupError):
        cluster.session().call(Prune(None))
    assert {*cluster.bucket.files} == before


@pytest.mark.parametrize("start", [b"garbage", framed(bytes(16), 1, b"payload")], ids=["garbage", "segment"])
def test_an_oversized_segment_is_not_read_whole(start):
    assert len(read_framed(io.BytesIO(start + bytes(8 << 20)))) == 1 << 20


def test_a_large_segment_is_read_whole():
    data = framed(bytes(16), 1, bytes(3 << 20))
    assert read_framed(io.BytesIO(data)) == data


def test_a_cluster_that_was_restored_before_it_had_a_unique_id_has_one_log():
    cluster = Cluster()
    root, early = cluster.bucket.root, replace(cluster.source, incarnations=(7,))
    publish(root, None, Header(early), cluster.driver.store, no_progress)
    later = replace(early, unique_id="ef" * 16)
    Log(root, log_name(later), None).write_header(Header(later))
    assert [log.name for log in Catalog(root, None).ends()] == [log_name(later)]


def test_a_mount_that_vanishes_after_its_check_is_not_created_again(tmp_path):
    (mount := tmp_path / "mount").mkdir()
    location = existing(locate(str(mount)))
    mount.rmdir()
    with pytest.raises(FileNotFoundError), location.child("backup").create("file"):
        pass
    assert not mount.exists()
