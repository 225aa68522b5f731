"""Tests for what the benchmarks show on a narrow terminal, on their axes, and for a wrong interpreter."""

import io
import re
import venv

import pytest
from click.testing import CliRunner
from rich.console import Console

from raftkv_bench import command, terminal
from raftkv_bench.plot_backend import plain_log_axis, pyplot
from raftkv_bench.results import Recorder
from tests.benchmarks.sample_results import results


@pytest.fixture
def screen(monkeypatch):
    """Return a function that gives the text on a terminal of 80 columns."""
    console = Console(file=io.StringIO(), force_terminal=True, width=80, _environ={"TERM": "xterm"})
    monkeypatch.setattr(terminal, "Console", lambda **_: console)
    return lambda: re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", console.file.getvalue())


def test_no_row_of_a_wide_table_wraps(screen):
    run = results()
    run.figures = []
    systems = ("raftkv", "etcd", "Redis", "ZooKeeper", "baseline", "null")
    for system in systems:
        for value in (100_000, 150_000):
            Recorder(run, "SET and GET", system, print).figure("GET: p99", value, "/s", 64, "clients", 0.95)
    terminal.print_results(run)
    rows = [line for line in screen().splitlines() if line.startswith("GET: p99, 64 clients")]
    assert sum(row.count("125,000 ±20%*") for row in rows) == len(systems)
    assert sum(row.count("[1.00]") for row in rows) == len(systems) - 1


def test_a_terminal_names_the_ratio_below_its_system(screen):
    terminal.print_results(results(18.0))
    assert re.search(r"Redis *\n +raftkv +\[raftkv ÷ Redis\] *\n.*\nSET, 1 client .* 100\* \[0\.18\]", screen())


def test_a_long_title_does_not_shrink_the_progress_bar(screen):
    with terminal.progress(1) as progress:
        progress.start_trial("A long title " * 10, "raftkv", "round 1 of 2")
        progress.start_trial("A long title " * 10, "raftkv", "round 2 of 2")
    assert re.search("━{12} 1/1 0:00:.. A long title", screen())


@pytest.mark.long
@pytest.mark.parametrize("values", [(31, 48), (0.2, 0.9), (0.4, 70), (0.05, 20_000)])
def test_a_latency_axis_shows_plain_numbers(values):
    figure, axes = pyplot().subplots()
    axes.plot(values)
    plain_log_axis(axes)
    low, high = axes.get_ylim()
    labels = [one.get_text() for one in axes.get_yticklabels(which="both") if low <= one.get_position()[1] <= high]
    pyplot().close(figure)
    assert len(labels) >= 3
    assert all(re.fullmatch("[0-9,.]+", label) for label in labels)


@pytest.mark.long
def test_against_a_python_without_raftkv_prints_one_line(tmp_path):
    venv.create(tmp_path, symlinks=True)
    done = CliRunner().invoke(command.bench, ["against", str(tmp_path / "bin/python")])
    [line] = done.output.splitlines()
    assert done.exit_code == 1
    assert "No module named 'raftkv'" in line
