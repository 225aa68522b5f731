"""The scenarios for breadth and for each node's resources run briefly with real servers."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, on, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import breadth, cpu_cost
from raftkv_bench.workloads.large_dict import SyncedDiskcacheFacts
from tests.benchmarks.recording_progress import RecordingProgress

pytestmark = pytest.mark.long


def measured(trials, directory):
    results = run("full", [Scenario("S", trials)], [Raftkv], directory, RecordingProgress())
    assert results.failed == []
    return {(figure.system, figure.name): figure.median for figure in results.figures}


def test_every_command_and_every_node_gets_a_figure(tmp_path):
    def both(servers, recorder):
        breadth.commands(servers, recorder, size=20, seconds=0)
        cpu_cost.per_node(servers, recorder, seconds=0.1)

    figures = {name: value for (_, name), value in measured(on(both, Raftkv), tmp_path).items()}
    assert min(figures[command] for command in breadth.COMMANDS) > 0
    for node in ("leader", "follower 1", "follower 2"):
        assert figures[f"{node}: memory"] > 10
        assert figures[f"{node}: CPU time per SET"] > 0


def test_both_dicts_get_the_same_figures(tmp_path):
    pytest.importorskip("diskcache")
    trials = {Raftkv.name: breadth.raftkv_dict, SyncedDiskcacheFacts.name: breadth.diskcache_dict}
    figures = measured({name: partial(trial, size=20, seconds=0) for name, trial in trials.items()}, tmp_path)
    assert set(figures) == {(system, name) for system in trials for name in breadth.DICT_OPERATIONS}
