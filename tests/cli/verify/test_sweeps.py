"""The tables, JSON and exit codes of `raftkv verify explore`, `corruption` and `sweep`."""

import json

import pytest
from click.testing import CliRunner

from raftkv.errors import InvalidSettings
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv_cli.verify.command import corruption, explore, sweep
from tests.mutants.core import vote_never_written

NO_CORRUPTION = "1 cases: 1 recovered, 0 refused, 0 stuck, 0 lost"


@pytest.mark.long
@pytest.mark.exhaustive
def test_explore_reports_what_it_explored() -> None:
    """From every start, with the counts of each, and exit code 0."""
    ended = CliRunner().invoke(explore, ["--states", "200"])
    assert ended.exit_code == 0, ended.output
    assert [line.split("  ")[0] for line in ended.output.splitlines()[1:]] == [
        "start",
        "late vote",
        "leader",
        "old leader",
        "figure 8",
    ]
    ended = CliRunner().invoke(explore, ["--states", "200", "--from", "leader", "--crashes", "0", "--json"])
    told = json.loads(ended.output)["leader"]
    assert told["states"] >= 200
    assert told["bounds"]["crashes"] == 0
    assert told["violation"] is None


def test_explore_shows_the_way_to_a_violation() -> None:
    """With a planted fault the way to it is shown, and the exit code is 1."""
    with pytest.MonkeyPatch.context() as patch:
        vote_never_written(patch)
        ended = CliRunner().invoke(explore, ["--from", "start"])
    assert ended.exit_code == 1
    assert "one vote a term: n1 votes for n1 in term 1" in ended.output


@pytest.mark.long
def test_sweep_reports_what_it_swept() -> None:
    """By workload and by kind of operation and file, and exit code 0."""
    ended = CliRunner().invoke(sweep, ["--workload", "uncertain tail", "--every", "9"])
    assert ended.exit_code == 0, ended.output
    assert "uncertain tail  n3" in ended.output
    assert "recovered" in ended.output.splitlines()[-1]
    told = json.loads(
        CliRunner()
        .invoke(sweep, ["--workload", "uncertain tail", "--every", "9", "--only", "manifest", "--json"])
        .output
    )
    assert told["failed"] == []
    assert {row["file"] for row in told["rows"]} == {"manifest"}


def test_a_sweep_of_nothing_has_not_passed() -> None:
    """A user who mistypes --only is told so, instead of that all is well."""
    ended = CliRunner().invoke(sweep, ["--workload", "uncertain tail", "--only", "sync wall/"])
    assert isinstance(ended.exception, InvalidSettings)
    assert "description contains 'sync wall/'" in str(ended.exception)


@pytest.mark.long
def test_corruption_reports_the_outcome_of_the_cases() -> None:
    """As a sentence, as JSON, and exit code 0 when every case ended as it must."""
    ended = CliRunner().invoke(corruption, ["--lengths", "0,0,0"])
    assert ended.exit_code == 0, ended.output
    assert ended.output.startswith(NO_CORRUPTION)
    told = json.loads(CliRunner().invoke(corruption, ["--lengths", "1,1,1", "--json"]).output)
    assert (told["cases"], told["recovered"], told["refused"], told["lost"]) == (8, 7, 1, 0)
    assert json.loads(CliRunner().invoke(corruption, ["--sample", "3", "--json"]).output)["cases"] == 3


@pytest.mark.parametrize("lengths", ["4,4", "4,4,x", "5,5,5", "9,0,0"])
def test_corruption_rejects_lengths_that_it_cannot_run(lengths: str) -> None:
    """Three small numbers, or an error that says so."""
    ended = CliRunner().invoke(corruption, ["--lengths", lengths])
    assert ended.exit_code == 2
    assert "is not three lengths" in ended.output


@pytest.mark.long
def test_corruption_names_a_case_that_ends_badly(monkeypatch: pytest.MonkeyPatch) -> None:
    """With a planted fault, by which a node drops what is corrupt instead of asking for it, cases are named and the exit code is 1."""
    monkeypatch.setattr(CorruptLog, "needed", property(lambda self: ()))
    ended = CliRunner().invoke(corruption, ["--lengths", "1,1,1"])
    assert ended.exit_code == 1
    assert "unexpected outcome" in ended.output
