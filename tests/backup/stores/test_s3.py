"""Backups through the real s3fs."""

import gc
import random

import fsspec
import pytest

from raftkv.backup.full.archive import Backup, write_backup
from raftkv.backup.stores import urls
from raftkv.backup.stores.location import locate
from raftkv.errors import BackupError
from tests.backup.samples import backed_up, filled, pages_of, source_of

pytestmark = pytest.mark.long


@pytest.fixture
def large(monkeypatch):
    """Provide a store whose backup has two parts."""
    monkeypatch.setattr(urls, "S3_BLOCK_BYTES", 5 << 20)  # the least that S3 allows
    driver, data = filled(), random.Random(1).randbytes
    for number in range(12):
        driver.write([b"SET", b"large%d" % number, data(1 << 19)])
    return driver.store


def test_a_backup_of_several_parts_verifies(s3, large):
    """It consists of two objects."""
    Backup(backed_up("s3://backups/a b/monday", large)).verify()
    assert sorted(s3.objects) == ["a b/monday/data.bin", "a b/monday/manifest.json"]
    assert next(s3.upload_ids) == 1


@pytest.mark.parametrize(
    "deny",
    [
        pytest.param(lambda method, query: query.get("partNumber") == "1", id="first part"),
        pytest.param(lambda method, query: query.get("partNumber") == "2", id="last part"),
        pytest.param(lambda method, query: method == "POST" and "uploadId" in query, id="completion"),
        pytest.param(lambda method, query: method == "PUT" and not query, id="manifest"),
    ],
)
def test_a_refused_upload_leaves_nothing(s3, large, deny):
    """No finalizer uploads the rest later."""
    s3.deny = deny
    with pytest.raises(BackupError, match="AccessDenied"):
        backed_up("s3://backups/monday", large)
    gc.collect()
    assert (s3.objects, s3.uploads) == ({}, {})


def test_an_interrupted_upload_leaves_nothing(s3, large):
    """The incomplete file is not published, even where it could not be deleted."""

    def pages():
        yield from pages_of(large)
        assert s3.uploads
        raise KeyboardInterrupt

    s3.deny = lambda method, query: method == "DELETE" and not query
    with pytest.raises(KeyboardInterrupt):
        write_backup(locate("s3://backups/monday"), source_of(large), pages())
    assert (s3.objects, s3.uploads) == ({}, {})


def test_a_missing_bucket_is_reported(s3):
    """The message has the store's reason."""
    with pytest.raises(BackupError, match="NoSuchBucket"):
        backed_up("s3://bakcups/monday", filled().store)


def test_a_bucket_may_have_a_tenant(s3, large, monkeypatch):
    """botocore by itself refuses the name."""
    monkeypatch.setattr("raftkv_bench.systems.s3_server.BUCKET", "tenant:backups")
    Backup(backed_up("s3://tenant:backups/monday", large)).verify()
    assert sorted(s3.objects) == ["monday/data.bin", "monday/manifest.json"]


def test_the_configured_block_size_may_be_a_float(s3, monkeypatch):
    """JSON reads 64e6 as one."""
    monkeypatch.setitem(fsspec.config.conf, "s3", {"default_block_size": 64e6})
    locate("s3://backups/monday").put("file", b"data")
    assert s3.objects == {"monday/file": b"data"}
