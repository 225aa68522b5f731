"""Which destinations an exiting program leaves to a child process."""

import threading

import fsspec
import pytest

from raftkv.backup.at_exit import child_environment, only_child_reaches

URL = "https://store.invalid/app"
"""Its file system is asynchronous, like those of gcsfs and adlfs. It is never opened."""

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def exiting(monkeypatch):
    for protocol in "https", "memory":
        fsspec.get_filesystem_class(protocol)
    assert not only_child_reaches(URL)
    monkeypatch.setattr(threading.main_thread(), "is_alive", lambda: False)


def test_an_asynchronous_store_needs_a_child():
    assert all(map(only_child_reaches, [URL, f"simplecache::{URL}"]))
    assert not any(map(only_child_reaches, ["/backups", "memory://app", "simplecache::memory://app"]))


def test_a_child_would_lack_an_option_that_is_an_object(monkeypatch):
    monkeypatch.setitem(fsspec.config.conf, "https", {"credential": object()})
    assert not only_child_reaches(URL)


def test_a_child_would_lack_a_class_that_the_program_has_registered():
    installed = fsspec.get_filesystem_class("https")

    class Own(installed):
        pass

    fsspec.register_implementation("https", Own, clobber=True)
    try:
        assert not only_child_reaches(URL)
    finally:
        fsspec.register_implementation("https", installed, clobber=True)


def test_options_in_memory_replace_those_of_the_environment(monkeypatch):
    monkeypatch.setenv("FSSPEC_GS_TOKEN", "old")
    monkeypatch.setitem(fsspec.config.conf, "gs", {"token": "anon", "timeout": 5})
    read_by_child = {}
    fsspec.config.set_conf_env(read_by_child, child_environment())
    assert read_by_child["gs"] == {"token": "anon", "timeout": 5}


def test_an_option_whose_name_is_no_string_does_not_prevent_the_upload(monkeypatch):
    monkeypatch.setitem(fsspec.config.conf, "other", {1: 2})
    assert "FSSPEC_OTHER" in child_environment()
