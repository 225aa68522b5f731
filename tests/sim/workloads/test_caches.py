"""Simulated clients' caches never stay stale, under faults."""

import random

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Run
from raftkv.sim.swarm import Rates, with_caches
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import swarm_with


def caching(rates, **load):
    swarm = swarm_with(rates)
    load = {"clients": 3, "keys": 6, "think_us": (10_000, 80_000)} | load
    return with_caches(replace(swarm, load=replace(swarm.load, **load)), random.Random(0))


PARTITIONED = caching(Rates(partition=700))
FLUSHING = caching(Rates(kill=1_500), databases=0.6)


@pytest.mark.long
@pytest.mark.parametrize("swarm", [PARTITIONED, FLUSHING], ids=["partitions", "flushes"])
def test_cached_values_are_checked_and_none_is_stale(swarm):
    assert run_seed(1, Run(swarm=swarm)).counts["cached values"] > 50
