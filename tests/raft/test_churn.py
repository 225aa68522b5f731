"""Safety and recovery while the membership changes (see `churn`).

``RAFTKV_STORMS=50 pytest tests/raft/test_churn.py`` runs 50 times as many schedules.
"""

import os

import pytest

from raftkv.raft.membership import decode_configuration
from raftkv.raft.types import EntryKind
from tests.raft.churn import CHURN_SEEDS, churn

MORE = int(os.environ.get("RAFTKV_STORMS", "1"))


@pytest.mark.sample(8)
@pytest.mark.parametrize("seed", range(len(CHURN_SEEDS) * MORE))
def test_removal_partition_and_kill_together_lose_nothing(seed: int) -> None:
    """Members are added, removed, replaced and demoted while nodes are killed and wiped and links are cut: every safety property holds,
    nothing committed is lost, and then the change ends and all members agree (rule removal-under-faults)."""
    churn(seed)


@pytest.mark.long
def test_the_schedules_change_the_membership() -> None:
    """Together the runs begin many changes, with joint phases, leaders that lose their vote, and nodes that are replaced."""
    runs = [churn(seed) for seed in range(15)]
    entries = [entry for run in runs for entry, _ in run.network.oracle.created.values()]
    configurations = [decode_configuration(entry.payload) for entry in entries if entry.kind is EntryKind.CONFIGURATION]
    assert sum(run.changes for run in runs) >= 20
    assert sum(bool(one.outgoing) for one in configurations) >= 20
    assert any(one.replaced for one in configurations)
