"""The cache behind pipelined GETs is never stale, and its memory is bounded."""

from raftkv.kv import row_cache
from raftkv.kv.commands.strings import Get
from raftkv.kv.row_cache import RowCache
from tests.kv.driver import Driver, empty_store


def test_cached_rows_follow_every_kind_of_change():
    """After each write, GETs that are read together return what each returns alone."""
    driver = Driver()
    gets = [Get(b"a"), Get(b"b")]
    writes = "set a 1, append a 2, rename a b, del b, mset a 3 b 4, swapdb 0 1, swapdb 0 1, flushall, set a 5 px 2"
    for write in (*writes.split(", "), "set b 6", "set b 7", "set b 8", "flushdb"):
        driver.now_ms += 1
        driver.write(write)
        assert driver.machine.read_gets(gets, 1 << 30) == [driver.machine.read(get) for get in gets], write


def test_the_cache_is_bounded(monkeypatch):
    """Neither missing keys nor long values make it grow without limit."""
    monkeypatch.setattr(row_cache, "MAX_BYTES", 10_000)
    store = empty_store()
    store.write({b"long": bytes(5_000)})
    cache = RowCache(store)
    assert [cache[b"%d" % number] for number in range(1_000)] == [None] * 1_000
    assert cache[b"long"] == bytes(5_000)
    assert b"long" not in cache
    assert 0 < len(cache) < 100
