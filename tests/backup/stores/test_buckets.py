"""Backups in an object store never create or delete a bucket."""

import io

import pytest

from raftkv.backup.stores.location import locate, reported
from raftkv.errors import BackupError

fsspec = pytest.importorskip("fsspec")


@pytest.fixture
def buckets():
    """The buckets of the protocol ``store``, which treats them as s3fs does."""
    names = {"backups"}

    class Store(fsspec.AbstractFileSystem):
        protocol = "store"

        def exists(self, path):
            return path in names

        def ls(self, path, detail=True):
            return []

        def makedirs(self, path, exist_ok=False):
            names.add(path.partition("/")[0])

        def rmdir(self, path):
            names.discard(path)

        def _open(self, path, mode, **options):
            if path.partition("/")[0] not in names:
                raise FileNotFoundError("The specified bucket does not exist")
            return io.BytesIO()

    fsspec.register_implementation("store", Store, clobber=True)
    return names


@pytest.mark.parametrize("url", ["store://bakcups", "store://bakcups/daily/monday"])
def test_a_mistyped_bucket_is_not_created(buckets, url):
    """The backup fails with the store's reason."""
    location = locate(url)
    with pytest.raises(BackupError, match="bucket does not exist"), reported(location, "write"):
        location.child("one").create("manifest")
    assert buckets == {"backups"}


def test_an_empty_bucket_is_not_deleted(buckets):
    """A failed backup removes its directory, which may be the bucket itself."""
    location = locate("store://backups")
    location.create("manifest").close()
    location.delete_if_empty()
    assert buckets == {"backups"}
