"""The benchmarks of transactions run at a tiny size."""

import sys
from types import SimpleNamespace

import pytest

from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.targets import DICT_TARGETS
from raftkv_bench.workloads import transactions


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="CPU times come from /proc")
def test_every_target_gets_a_figure_and_a_commit_is_one_log_entry(tmp_path):
    figures = {}
    recorder = SimpleNamespace(figure=lambda name, value, unit: figures.update({name: value}))
    with Raftkv(tmp_path) as servers:
        transactions.transfers(servers, recorder, seconds=0)
        assert [value > 0 for value in figures.values()] == [True] * 3
        figures.clear()
        transactions.costs(servers, recorder, samples=1)
    assert figures.keys() == {target.row.label for target in DICT_TARGETS if target.row.scenario == transactions.COSTS}
    assert {round(value) for name, value in figures.items() if name.endswith("entries")} == {1}
