"""What every kind of location has in common, and the errors of local directories."""

import io
import os

import pytest

from raftkv.backup.stores.location import FileTooLarge, locate
from raftkv.backup.stores.transfers import CHUNK_BYTES, read_whole


@pytest.fixture(params=["local", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("memory", "s3", "sftp"))])
def location(request, tmp_path):
    """Provide a directory whose parent does not exist yet."""
    match request.param:
        case "s3":
            request.getfixturevalue("s3")
            return locate("s3://backups/new/app")
        case "sftp":
            return locate(request.getfixturevalue("sftp").url("/new/app"))
        case "memory":
            return locate(f"memory://{tmp_path}/new/app")
    return locate(str(tmp_path / "new/app"))


def test_a_new_directory_is_empty_and_then_lists_what_is_written(location):
    assert (location.names(), location.directories(), location.sizes()) == ([], [], {})
    with pytest.raises(FileNotFoundError):
        location.get("file")
    location.delete("file")
    with location.child("inner").create("empty"):
        pass
    location.put("file", b"data")
    assert location.exists()
    assert sorted(location.names()) == ["file", "inner"]
    assert (location.directories(), location.sizes()) == (["inner"], {"file": 4})
    assert location.child("inner").get("empty") == b""


def test_a_file_over_the_limit_is_refused(location):
    size = CHUNK_BYTES + 2
    with location.create("file") as file:
        file.write(bytes(size))
    assert location.get("file", size) == bytes(size)
    for limit in 10, size - 1:
        with pytest.raises(FileTooLarge):
            location.get("file", limit)


@pytest.mark.parametrize(("size", "read"), [(4 * CHUNK_BYTES, CHUNK_BYTES), (None, 2 * CHUNK_BYTES + 1)])
def test_a_file_over_the_limit_is_not_read_whole(size, read):
    file = io.BytesIO(bytes(4 * CHUNK_BYTES))
    with pytest.raises(FileTooLarge):
        read_whole(file, lambda: size, 2 * CHUNK_BYTES)
    assert file.tell() == read


def test_a_broken_link_is_not_an_empty_directory(tmp_path):
    os.symlink(tmp_path / "unmounted", tmp_path / "backups")
    with pytest.raises(OSError, match="broken link"):
        locate(str(tmp_path / "backups")).names()


def test_a_path_that_cannot_be_examined_is_not_called_missing(tmp_path):
    os.symlink(tmp_path / "loop", tmp_path / "loop")
    with pytest.raises(OSError, match="symbolic links"):
        locate(str(tmp_path)).child("loop").exists()
