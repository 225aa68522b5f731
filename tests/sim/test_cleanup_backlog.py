"""Replicas agree while their cleanup has a backlog, which simulated workloads are too small to cause by themselves."""

from unittest.mock import Mock

import pytest

from raftkv.kv import state_machine
from raftkv.kv.apply import expiry, index_sweep
from raftkv.kv.coordination import expiry as timers
from raftkv.sim.cluster import Run
from raftkv.sim.faults.plan import PlanSubset
from tests.sim.one_seed import run_seed


@pytest.mark.long
def test_a_cluster_survives_faults_during_a_backlog(monkeypatch):
    """With the least fixed amounts, entries leave debts, and only those advance the sweep."""
    debts = Mock(wraps=state_machine.encode_debt)
    monkeypatch.setattr(state_machine, "encode_debt", debts)
    monkeypatch.setattr(expiry.delete_due, "__defaults__", (1,))
    monkeypatch.setattr(timers, "MAX_ROWS_PER_BATCH", 1)
    monkeypatch.setattr(index_sweep, "_ROWS_PER_MS", 0)
    for seed in (2, 4):
        assert run_seed(seed, Run(subset=PlanSubset(fault_phase_ms=600))).acknowledged > 0
    assert debts.called
