"""Simulated clients of HSETEX, HGETEX and HGETDEL, on replicas that are slow to delete expired fields."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from raftkv.kv.apply import expiry
from raftkv.kv.types import hash_set
from raftkv.sim.cluster import Run
from raftkv.sim.workloads import hashes_and_sets
from tests.mutants.scenarios import ISOLATIONS
from tests.sim.one_seed import run_seed


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(1, 5))
def test_no_client_sees_an_expired_field(monkeypatch, seed):
    """No command is on a whole key, because the model deletes a hash as soon as its last field expires."""
    on_fields = [choice for choice in hashes_and_sets.CHOICES if choice[0].startswith("h")]
    monkeypatch.setattr(hashes_and_sets, "CHOICES", on_fields)
    monkeypatch.setattr(expiry.delete_due, "__defaults__", (1,))
    monkeypatch.setattr(hash_set, "hidden_fields", Mock(wraps=hash_set.hidden_fields))
    load = replace(ISOLATIONS.load, elements=0.9, combined_fields=0.6, ttl_ms=(1, 10))
    assert run_seed(seed, Run(swarm=replace(ISOLATIONS, load=load, fault_phase_ms=2_000))).acknowledged > 0
    assert hash_set.hidden_fields.called
