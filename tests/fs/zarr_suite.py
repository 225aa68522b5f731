"""zarr's own suite for stores. test_libraries.py runs it, so that collecting the other tests does not import zarr."""

import pytest
from zarr.core.buffer import cpu
from zarr.storage import FsspecStore
from zarr.testing.store import StoreTests


class TestStore(StoreTests):
    store_cls = FsspecStore
    buffer_cls = cpu.Buffer

    @pytest.fixture
    def store_kwargs(self, url):
        store = FsspecStore.from_url(f"{url}/store")
        return {"fs": store.fs, "path": store.path}

    async def get(self, store, key):
        return cpu.Buffer.from_bytes(store.fs.sync_fs.cat_file(f"{store.path}/{key}"))

    async def set(self, store, key, value):
        store.fs.sync_fs.pipe_file(f"{store.path}/{key}", value.to_bytes())

    def test_store_repr(self, store):
        assert "/store" in repr(store)

    def test_store_supports_writes(self, store):
        assert store.supports_writes

    def test_store_supports_listing(self, store):
        assert store.supports_listing
