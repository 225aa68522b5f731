"""The output, replay options and exit codes of `raftkv verify`."""

import json
import re
from unittest.mock import Mock

import pytest
from click.testing import CliRunner, Result

from raftkv.sim.runner import FailedSeed, run_one
from raftkv_cli.main import main
from raftkv_cli.verify import command as verify_command

SHORT = ("--fault-ms", "200")


def run(*arguments: str) -> Result:
    """What `raftkv verify` does with `arguments`, in this process."""
    return CliRunner().invoke(main, ["verify", *arguments])


@pytest.mark.long
def test_it_says_what_was_run_and_what_was_covered() -> None:
    """A clean run exits with 0, and lists faults, failure points and hazards, including those that never occurred."""
    result = run("--first", "45", "--seeds", "2", *SHORT)
    assert result.exit_code == 0, result.output
    assert result.output.startswith("2 runs (seeds 45 to 46), ")
    for expected in ("slowest recovery: ", "crash_in_operation", "rename of manifest", "hazards: ", "NOT COVERED"):
        assert expected in result.output


@pytest.mark.long
@pytest.mark.exhaustive
def test_json_says_the_same_and_does_not_depend_on_the_number_of_processes() -> None:
    """With one process and with two the JSON is the same, byte by byte."""
    alone = run("--first", "47", "--seeds", "3", "--json", *SHORT)
    together = run("--first", "47", "--seeds", "3", "--jobs", "2", "--json", *SHORT)
    assert alone.exit_code == together.exit_code == 0
    assert alone.output == together.output
    told = json.loads(alone.output)
    assert told["runs"] == 3
    assert told["found"] == []
    assert set(told["hazards"][0]) == {"number", "name", "title", "situation", "count"}


@pytest.mark.long
def test_a_broken_promise_is_explained_and_can_be_run_again(monkeypatch: pytest.MonkeyPatch) -> None:
    """The exit code is 1, and the output has the rule, the seed, what was drawn, the schedule, and a command that breaks the same rule."""
    monkeypatch.setattr("raftkv.sim.liveness.RECOVERY_TIMEOUT_MS", 1)
    monkeypatch.setattr("raftkv.sim.shrink.MAX_RUNS", 4)
    result = run("--first", "46", "--seeds", "3", *SHORT)
    assert result.exit_code == 1
    assert "BROKEN in seed 46: liveness" in result.output
    for expected in ("drawn options", "  nodes ", "smallest schedule found in "):
        assert expected in result.output
    command = re.search(r"to reproduce:\n +raftkv verify (.*)\n", result.output)
    assert command is not None
    again = run(*command.group(1).split())
    assert again.exit_code == 1
    assert "BROKEN liveness" in again.output


@pytest.mark.long
def test_a_trace_is_one_line_an_event() -> None:
    """With --trace every line has a time in milliseconds, who, and what, up to the summary."""
    result = run("--seed", "48", "--trace", *SHORT)
    assert result.exit_code == 0
    lines = result.output.split("\n\n")[0].splitlines()
    assert len(lines) > 100
    assert all(re.match(r" *\d+\.\d{3} ms  \w+ +\S", line) for line in lines)
    assert any("hears" in line and "Append (term" in line for line in lines)


@pytest.mark.long
def test_a_suite_that_is_too_small_fails_and_says_what_fell_short() -> None:
    """Without enough of each kind of fault and of each failure point a suite does not pass."""
    result = run("--suite", "--seeds", "1", *SHORT)
    assert result.exit_code == 1
    assert "fault wipe: " in result.output
    assert "failure point rename of manifest: " in result.output


@pytest.mark.long
def test_an_interrupted_suite_keeps_its_results(monkeypatch: pytest.MonkeyPatch) -> None:
    """The interrupt comes while the second seed's failure is being shrunk."""

    def results(seeds, jobs, subset, keep_going):
        return [run_one(45, subset), FailedSeed(seed=46, rule="liveness", what="no leader")]

    monkeypatch.setattr(verify_command, "run_seeds", results)
    monkeypatch.setattr(verify_command, "explain", Mock(side_effect=KeyboardInterrupt))
    monkeypatch.setattr(verify_command, "_SEEDS_PER_NOTE", 1)
    result = run("--suite", "--first", "45", "--seeds", "10", "--json", *SHORT)
    assert result.exit_code == 1
    assert json.loads(result.stdout)["last_seed"] == 45
    totals, failure, rest = result.stderr.splitlines()[:3]
    assert totals.startswith("1 of 10 seeds (45 to 45): 0 failed; ")
    assert failure == "seed 46 broke liveness: no leader"
    assert rest.endswith("--first 46 --seeds 9")


@pytest.mark.parametrize(
    "arguments", [("--seed", "1", "--seeds", "2"), ("--seed", "1", "--suite"), ("--trace", "--json"), ("--keep", "a,b")]
)
def test_contradictory_or_invalid_options_are_refused(arguments: tuple[str, ...]) -> None:
    """Options that contradict each other, and numbers that are none, are wrong usage."""
    assert run(*arguments).exit_code == 2
