"""The dict is compared with the diskcache that the report describes."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from raftkv_bench.workloads import large_dict

NORMAL, FULL = 1, 2


@pytest.mark.parametrize(
    ("facts", "synchronous"), [(large_dict.DiskcacheFacts, NORMAL), (large_dict.SyncedDiskcacheFacts, FULL)]
)
def test_only_the_synced_diskcache_syncs_each_commit_of_the_measuring_thread(tmp_path, facts, synchronous):
    pytest.importorskip("diskcache")

    def ask(cache):
        with cache:
            return cache._sql("PRAGMA synchronous").fetchone()

    with large_dict._opened(tmp_path, facts.name) as (index, _), index.cache, ThreadPoolExecutor(1) as pool:
        assert pool.submit(ask, index.cache).result() == (synchronous,)
