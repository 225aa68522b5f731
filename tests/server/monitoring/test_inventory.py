"""The counts behind the live page, on a clock that the test moves."""

import asyncio
from types import SimpleNamespace

from raftkv.server.monitoring import inventory


def test_a_count_that_is_not_repeated_yet_has_the_age_of_its_start(monkeypatch, tmp_path):
    clock = SimpleNamespace(now_s=100.0)
    monkeypatch.setattr(inventory, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    counts = iter([30_000, 30_001])

    def count_slowly(command, done):
        clock.now_s += 0.5
        done(next(counts))

    replica = SimpleNamespace(ready_to_serve=True, read_in_background=count_slowly)
    counted = inventory.Inventory(replica, None, SimpleNamespace(run=lambda work: work()), tmp_path)

    def keys_at(now_s):
        clock.now_s = now_s
        asyncio.run(counted.refresh_keys())
        return counted.keys, counted.ages_ms()["keys"]

    assert [keys_at(now_s) for now_s in (200, 222, 230)] == [(30_000, 500), (30_000, 22_000), (30_001, 500)]
