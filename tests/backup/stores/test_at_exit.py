"""Which destinations an exiting program leaves to a child process, and which settings that takes."""

import os
import threading
from unittest.mock import patch

import fsspec
import pytest

from raftkv.backup.stores.at_exit import StoreSettings, current_settings, only_child_reaches
from raftkv.backup.stores.location import locate
from raftkv.net.loopback import HOST
from raftkv_bench.systems.s3_server import running_s3

URL = "https://store.invalid/app"
"""Its file system is asynchronous, like those of gcsfs and adlfs. It is never opened."""
CLUSTER_ID = "0123abcd" * 4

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


@pytest.fixture
def own_settings():
    """Undo what a test changes in the environment and in fsspec's options."""
    with patch.dict(os.environ), patch.dict(fsspec.config.conf, clear=True):
        yield


def test_options_in_memory_replace_those_of_the_environment(own_settings):
    os.environ["FSSPEC_GS_TOKEN"] = "old"
    fsspec.config.conf.update(gs={"token": "anon", "timeout": 5}, other={1: 2})
    for_child = StoreSettings().for_child()
    fsspec.config.conf.clear()
    for_child.apply(URL, CLUSTER_ID)
    assert fsspec.config.conf["gs"] == {"token": "anon", "timeout": 5}


def point_at(server, way):
    endpoint = f"http://{HOST}:{server.server_port}"
    if way == "options":
        fsspec.config.conf["s3"] = {"endpoint_url": endpoint}
    else:
        os.environ["AWS_ENDPOINT_URL"] = endpoint


@pytest.mark.parametrize("way", ["options", "environment"])
@pytest.mark.parametrize(
    ("uploaded", "refusing", "has_backup", "chosen"),
    [
        (True, None, {"earlier"}, "earlier"),  # the program has turned to another store
        (True, "later", {"earlier"}, "earlier"),
        (True, None, {"earlier", "later"}, "later"),  # the earlier keys may only be able to read by now
        (True, "earlier", {"earlier"}, "earlier"),  # an outage must not send the data to the other store
        (True, None, set(), "earlier"),  # nor must an emptied destination
        (True, "earlier", {"earlier", "later"}, "later"),  # as with renewed keys
        (False, None, set(), "later"),  # the program has configured its store after the start
        (False, "later", set(), "earlier"),
    ],
)
def test_the_child_takes_the_settings_that_reach_the_backup(
    s3, own_settings, way, uploaded, refusing, has_backup, chosen
):
    with running_s3() as other:
        servers, settings = {"earlier": s3, "later": other}, StoreSettings()
        if uploaded:
            settings.note_upload(current_settings())
        point_at(other, way)
        for name, server in servers.items():
            owner = CLUSTER_ID[:8] if name in has_backup else "ffffffff"
            server.objects = {f"app/raftkv-log-{owner}-00000000/header": b""}
            server.deny = lambda method, query, name=name: name == refusing
        settings.for_child().apply("s3://backups/app", CLUSTER_ID)
        servers[chosen].deny = lambda method, query: False
        locate("s3://backups/app").put("last", b"")
        assert [name for name, server in servers.items() if "app/last" in server.objects] == [chosen]
