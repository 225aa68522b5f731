"""A sample of the backup's simulation."""

import io
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.backup.continuous.simulation.deploys import Deploys
from tests.backup.continuous.simulation.life import Life

pytestmark = pytest.mark.long


@pytest.mark.sample(80)
@pytest.mark.parametrize("kind", [Life, Deploys], ids=["restore_if_empty", "take_over"])
@pytest.mark.parametrize("seed", range(300))
def test_no_rule_is_broken_in_a_life(kind, seed):
    life = kind(seed)
    life.run()
    assert life.store.counts["answered"]


def test_a_seed_repeats_its_life():
    traces = io.StringIO(), io.StringIO()
    for trace in traces:
        Life(1, trace).run()
    assert traces[0].getvalue() == traces[1].getvalue() != ""


def test_a_seed_repeats_its_life_with_any_hash_seed():
    command = [sys.executable, "-m", "tests.backup.continuous.simulation", "--seeds=1", "--first=10000358", "--trace"]
    traces = {
        subprocess.check_output(command, cwd=Path(__file__).parents[3], env=os.environ | {"PYTHONHASHSEED": seed})
        for seed in "123"
    }
    assert len(traces) == 1


@pytest.mark.parametrize("seed", [10000874, 10001760])
def test_files_may_be_deleted_from_outside_while_retention_runs(seed):
    life = Life(seed)
    life.run()
    assert any(disk.has_gap for disk in life.disks())


def test_a_rollback_may_bring_writes_back_while_a_start_restores():
    life = Life(11002391)
    life.run()
    assert life.has_overlapped


def test_a_cluster_is_recovered_after_a_run_that_wrote_nothing():
    life = Life(300000824)
    life.run()
    assert life.store.counts["recoveries"]


def test_a_cluster_that_restored_a_state_without_a_unique_id_is_recovered():
    life = Life(200000020)
    life.run()
    assert life.store.counts["recoveries"]
