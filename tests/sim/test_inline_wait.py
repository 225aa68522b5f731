"""Simulated nodes wait inline for quick WAL writes, as real ones do on a fast disk."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Run
from raftkv.sim.env.wal_writer import SimWalWriter
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import draw_swarm
from raftkv.storage.wal.write_plan import LogWrite
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import INLINE_WAITS


@pytest.mark.parametrize(
    ("writes", "latency_us", "inline", "reported"), [(1, 100, 1, []), (1, 101, None, [1]), (2, 100, None, [1, 2])]
)
def test_each_write_is_reported_once(writes, latency_us, inline, reported):
    """Only a quick write with nothing else in the queue is reported inline."""
    wal, events, persisted = Mock(), [], []
    log = SimWalWriter(wal, lambda _, event: events.append(event), lambda: latency_us, persisted.append, Mock(), Mock())
    for number in range(1, writes + 1):
        log.submit(LogWrite(number=number))
    assert (log.wait_inline(100), log.wait_inline(100), wal.write.called) == (inline, None, inline is not None)
    while events:
        events.pop(0)()
    assert (persisted, wal.write.call_count) == (reported, writes)


def test_about_half_of_the_seeds_wait_inline():
    assert 30 < sum(draw_swarm(seed, stream(seed, "swarm")).tuning.inline_wait_us > 0 for seed in range(100)) < 70


@pytest.mark.long
def test_a_cluster_that_waits_inline_survives_crashes(monkeypatch):
    numbers, wait = [], SimWalWriter.wait_inline
    monkeypatch.setattr(SimWalWriter, "wait_inline", lambda *arguments: numbers.append(wait(*arguments)) or numbers[-1])
    outcome = run_seed(1, Run(swarm=replace(INLINE_WAITS, fault_phase_ms=1_000)))
    assert outcome.acknowledged > 0
    assert sum(number is not None for number in numbers) > 20
