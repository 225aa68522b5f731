"""Fixtures: one node for the tests of a module, and an empty file system on it."""

import random

import pytest

import raftkv
from tests.objects.conftest import node_at


@pytest.fixture(scope="module")
def node(own_logging):
    """An ephemeral one-node cluster."""
    import fsspec

    fsspec.register_implementation("raftfs", raftkv.fs.FileSystem, clobber=True)
    with node_at(None) as running:
        yield running
    raftkv.fs.FileSystem.clear_instance_cache()


@pytest.fixture
def client(node):
    """A client of the empty store."""
    with raftkv.connect(node.url, timeout=30) as connected:
        connected.execute("FLUSHALL")
        yield connected


@pytest.fixture
def fs(client):
    """An empty file system."""
    return raftkv.fs.FileSystem(client)


@pytest.fixture
def other(client):
    """Another instance of the same file system."""
    return raftkv.fs.FileSystem(client)


@pytest.fixture
def url(fs):
    """The ``raftfs://`` URL of the root, without the last slash."""
    return fs.unstrip_protocol("/").rstrip("/")


@pytest.fixture
def short_leases(monkeypatch):
    """Content without a reference or a lease expires after a second."""
    monkeypatch.setattr("raftkv.fs.leases.TTL_MS", 1000)


@pytest.fixture
def short_steps(monkeypatch):
    """A commit of a few files needs the journal, and a stalled journal is completed at once."""
    monkeypatch.setattr("raftkv.fs.journal.STEP_BYTES", 1200)
    monkeypatch.setattr("raftkv.fs.journal.STALLED_S", 0)


def noise(size, seed=0):
    """Return reproducible random bytes."""
    return random.Random(seed).randbytes(size)


def blobs(client):
    """Return the keys of all blobs."""
    return set(client.scan_iter(match="raftfs:blob:*", count=1000))


def check_storage(client):
    """Assert that the tree is well-formed, that reference counts are exact, and that all other content will expire."""
    from collections import Counter

    from raftkv.fs import layout, paths

    entries = {}
    for key in client.scan_iter(match="raftfs:dir:*", count=1000):
        for name, data in client.hgetall(key).items():
            location = paths.decode_name(key.removeprefix(b"raftfs:dir:") + b"/" + name)
            entries[location] = layout.decode_entry(data, location)
    for parent in map(paths.parent_of, entries):
        assert paths.is_root(parent) or entries[parent].is_directory
    named = Counter(layout.blob_key(extent.blob) for entry in entries.values() for extent in entry.extents)
    for key in blobs(client) | set(named):
        assert int(client.hget(key, layout.REFERENCES) or 0) == named[key]
        assert (client.execute("PTTL", key) == -1) == (key in named)
    assert not client.exists(layout.JOURNAL, layout.UNDO)
