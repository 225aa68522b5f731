"""`raftkv bench against` alternates bursts between two running versions, and gives an interval."""

import json
import math
import sys
from itertools import count
from pathlib import Path
from unittest import mock

import pytest
from click.testing import CliRunner

from raftkv_bench import command, suites
from raftkv_bench.paired import alternate, interval
from raftkv_bench.results import Recorder
from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import installed_for


def test_the_interval_is_students() -> None:
    """Log ratios of 0, 0.1 and 0.2 have a mean of 0.1 and a margin of 0.248."""
    found = interval([1, 10, 100], [1, 10 * math.exp(0.1), 100 * math.exp(0.2)])
    assert [*map(math.log, (found.low, found.ratio, found.high))] == pytest.approx([-0.148, 0.1, 0.348], abs=1e-3)


@pytest.mark.parametrize("pair", [([1], [1]), ([1, 2], [1, 2, 3]), ([0, 1], [1, 1]), ([1, 1], [1, math.inf])])
def test_some_figures_have_no_interval(pair: tuple[list[float], list[float]]) -> None:
    """There is one round, a missing one, or no ratio."""
    assert interval(*pair) is None


@pytest.mark.long
def test_a_small_gain_is_found_on_a_machine_that_slows_down(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each burst is 10% slower than the one before. A selected scenario needs no CPU time."""
    bursts = count()

    def burst(rate: float, recorder: Recorder) -> None:
        recorder.figure("d[k]", rate * 0.9 ** next(bursts), "/s")

    trials = {"raftkv": lambda _, recorder: alternate(burst, {"raftkv": 103, "other version": 100}, recorder, 4)}
    monkeypatch.setattr(suites, "against", lambda other, rounds: [Scenario("Drift", trials, rounds, on_request=True)])
    monkeypatch.setattr("signal.signal", lambda *_: None)
    arguments = ["against", sys.executable, "--scenario", "drift", "--output", str(tmp_path)]
    done = CliRunner().invoke(command.bench, arguments)
    assert (done.exit_code, "d[k]" in done.stdout, "1.03 to 1.03" in done.stdout) == (0, True, True)
    [change] = json.loads(CliRunner().invoke(command.bench, [*arguments, "--json"]).stdout)
    assert change.pop("paired") == pytest.approx({"ratio": 1.03, "low": 1.03, "high": 1.03})
    assert change.keys() == {"chapter", "label", "unit", "before", "after", "ratio", "others", "verdict"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("scenario", suites.against(installed_for(sys.executable), 1), ids=lambda one: one.title)
def test_a_scenario_measures_both_versions(scenario: Scenario, tmp_path: Path) -> None:
    """Each gets the same figures, with one value per round."""
    if "pairs" in (keywords := scenario.trials["raftkv"].keywords):
        keywords["pairs"] = 1
    results = run("against", [scenario], [], tmp_path, mock.Mock())
    ours, theirs = ([one.key for one in results.figures if one.system == name] for name in ("raftkv", "other version"))
    assert (results.failed, ours) == ([], theirs)
    assert {len(one.values) for one in results.figures} == {1}
