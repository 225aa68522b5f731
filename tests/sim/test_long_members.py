"""Replicas agree on long members of sorted sets, which simulated workloads are too small to have by themselves."""

from unittest.mock import Mock

import pytest

from raftkv.kv.types import long_members, zset
from raftkv.sim.cluster import Run
from tests.mutants import scenarios
from tests.sim.one_seed import run_seed


@pytest.mark.long
def test_a_cluster_with_long_members_matches_the_model(monkeypatch):
    """With a head of one byte, every member outside a packed set is long, and most begin alike."""
    searches = Mock(wraps=long_members.neighbours)
    monkeypatch.setattr(long_members, "neighbours", searches)
    monkeypatch.setattr(long_members, "_LABEL_AT", long_members._LABEL_AT - long_members.HEAD_BYTES + 1)
    for module in (long_members, zset):
        monkeypatch.setattr(module, "HEAD_BYTES", 1)
    assert run_seed(1, Run(swarm=scenarios.SORTED_SETS)).acknowledged > 0
    assert searches.called
