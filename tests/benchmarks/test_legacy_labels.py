"""Tests that the results files, scenario titles and system names of release 0.1.0 still work."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_bench import command, legacy_labels, suites
from raftkv_bench.results import read, write
from tests.benchmarks.sample_results import results

REFERENCE = Path(__file__).parents[2] / "benchmarks" / "reference"
OLD_LABELS = json.loads((Path(__file__).parent / "data" / "labels-0.1.0.json").read_text(encoding="utf-8"))
"""The labels of raftkv's figures in the reference runs as 0.1.0 wrote them: "name | unit" by scenario title."""


def write_old_results(path: Path, system: str = "raftkv") -> int:
    """Write a results file with one figure for each of `OLD_LABELS`, and return the number of figures."""
    write(results(1.0), path)
    content = json.loads(path.read_text(encoding="utf-8"))
    content["figures"] = [
        {"chapter": title, "name": name, "system": system, "unit": unit, "values": [1.0]}
        for title, labels in OLD_LABELS.items()
        for name, unit in (label.split(" | ") for label in labels)
    ]
    path.write_text(json.dumps(content), encoding="utf-8")
    return len(content["figures"])


def test_old_labels_translate_to_those_of_the_reference_runs(tmp_path: Path) -> None:
    """Every old label matches a current one, and no two are merged."""
    count = write_old_results(tmp_path / "old.json")
    translated = {(one.scenario, one.name, one.unit) for one in read(tmp_path / "old.json").figures}
    current = {
        (one["chapter"], one["name"], one["unit"])
        for path in (*REFERENCE.rglob("results.json"), Path(__file__).parent / "data" / "results-0.1.0.json")
        for one in json.loads(path.read_text(encoding="utf-8"))["figures"]
    }
    soak = Path(__file__).parent / "data" / "soak-labels.json"  # the reference run has no soak
    current |= set(map(tuple, json.loads(soak.read_text(encoding="utf-8"))))
    assert len(translated) == count
    assert translated <= current


@pytest.mark.parametrize("run", [".", "dict", "coordination", "fs"])
def test_current_labels_are_not_translated(run: str, tmp_path: Path) -> None:
    """Reading and rewriting a current file changes nothing."""
    path = REFERENCE / run / "results.json"
    write(read(path), tmp_path / "copy.json")
    assert json.loads((tmp_path / "copy.json").read_bytes()) == json.loads(path.read_bytes())


@pytest.mark.long
def test_an_old_run_is_compared_with_a_current_one(tmp_path: Path) -> None:
    """The rows match up, and the JSON output keeps the field "chapter"."""
    write_old_results(tmp_path / "old.json")
    arguments = ["compare", "--json", str(tmp_path / "old.json"), str(REFERENCE / "results.json")]
    changes = json.loads(CliRunner().invoke(command.bench, arguments).stdout)
    assert ("Embedded dict", "sequential writes, p50") in {(one["chapter"], one["label"]) for one in changes}


def test_old_system_names_are_translated_in_results(tmp_path: Path) -> None:
    """The targets table and the comparison look systems up by name."""
    write_old_results(tmp_path / "old.json", "sketch")
    assert {one.system for one in read(tmp_path / "old.json").figures} == {"baseline"}


@pytest.mark.parametrize("title", [title for title in OLD_LABELS if title != "Soak"])
def test_an_old_title_selects_its_scenario(title: str) -> None:
    """Scripts that pass a title of 0.1.0 to --chapter keep working."""
    scenarios, _ = command._select(suites.full(), [], [title])
    assert legacy_labels.SCENARIOS.get(title, title) in [scenario.title for scenario in scenarios]


def test_old_system_names_select_their_systems() -> None:
    """Scripts that pass a name of 0.1.0 to --system keep working."""
    _, systems = command._select(suites.full(), ["sketch", "nothing"])
    assert [system.name for system in systems] == ["baseline", "null"]


def test_chapter_is_an_alias_of_scenario() -> None:
    """Both flags reach the same filter."""
    runner = CliRunner()
    old, new = (runner.invoke(command.bench, ["quick", flag, "lunch"]) for flag in ("--chapter", "--scenario"))
    assert "no scenario title matches" in old.stderr
    assert (old.exit_code, old.stderr) == (new.exit_code, new.stderr)
