"""Uploads and copies are complete, or raise."""

import errno
import os
from pathlib import Path

import pytest
from fsspec.callbacks import Callback


@pytest.fixture
def local(tmp_path):
    """A local directory with the file ``v1/weights``."""
    (tmp_path / "v1").mkdir()
    (tmp_path / "v1/weights").write_bytes(b"w")
    return tmp_path


def test_an_exclusive_upload_keeps_a_file_that_appears_meanwhile(fs, other, local):
    class Rival(Callback):
        def relative_update(self, inc=1):
            other.pipe_file("/once", b"first", mode="create")

    with pytest.raises(FileExistsError):
        fs.put_file(local / "v1/weights", "/once", callback=Rival(), mode="create")
    assert fs.cat("/once") == b"first"


@pytest.mark.skipif(not os.path.exists("/proc/version"), reason="needs /proc")
def test_an_upload_reads_a_file_to_its_end_whatever_size_it_reports(fs):
    fs.put("/proc/version", "/version")
    assert fs.cat("/version") == Path("/proc/version").read_bytes()


def test_an_upload_follows_a_link_to_a_directory(fs, local):
    (local / "latest").symlink_to("v1")
    fs.put(str(local), "/models", recursive=True)
    assert fs.cat("/models", recursive=True) == {"/models/latest/weights": b"w", "/models/v1/weights": b"w"}


def test_an_upload_refuses_a_loop_of_links(fs, local):
    (local / "v1/up").symlink_to("..")
    with pytest.raises(OSError, match="leads back") as raised:
        fs.put(str(local), "/models", recursive=True)
    assert (raised.value.errno, fs.ls("/")) == (errno.ELOOP, [])


def test_an_upload_refuses_an_unreadable_directory(fs, local, monkeypatch):
    def denying(original):  # root may read any directory
        def list_directory(path):
            if Path(path).name == "v1":
                raise PermissionError(errno.EACCES, "Permission denied", path)
            return original(path)

        return list_directory

    for name in ("listdir", "scandir"):
        monkeypatch.setattr(os, name, denying(getattr(os, name)))
    with pytest.raises(PermissionError):
        fs.put(str(local), "/models", recursive=True)
    assert fs.ls("/") == []


def test_a_copy_skips_a_file_that_is_renamed_meanwhile_only_if_asked(fs, other, monkeypatch):
    copy_file = fs.cp_file

    def copy_after_rename(source, target):
        if source == "/tree/b":
            other.mv(source, "/tree/c")
        copy_file(source, target)

    monkeypatch.setattr(fs, "cp_file", copy_after_rename)
    fs.pipe({"/tree/a": b"a", "/tree/b": b"b"})
    with pytest.raises(FileNotFoundError):
        fs.copy("/tree", "/copy", recursive=True)
    fs.mv("/tree/c", "/tree/b")
    fs.copy("/tree", "/lenient", recursive=True, on_error="ignore")
    assert fs.find("/lenient") == ["/lenient/a"]


@pytest.mark.parametrize("method", ["copy", "cp_file", "mv"])
def test_the_live_file_is_not_taken_for_that_of_a_checkpoint(fs, method):
    fs.pipe("/tree/old", b"old")
    fs.checkpoint("/tree", "v1")
    fs.pipe({"/tree/old": b"new", "/tree/new": b"new"})
    with pytest.raises(ValueError, match="restore"):
        getattr(fs, method)("/tree/old", "/rescued", checkpoint="v1")
    assert not fs.exists("/rescued")
    assert fs.expand_path("/tree/*", checkpoint="v1") == ["/tree/old"]
