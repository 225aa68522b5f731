"""Tests for benchmarks without external tools, for a user's own cluster, and for the report's forms."""

import sys
from contextlib import nullcontext
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_bench import command, preflight
from raftkv_bench.html_report import html
from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.report import markdown
from raftkv_bench.resp import call
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import own_cluster
from tests.benchmarks.sample_results import results


@pytest.mark.long
def test_a_cluster_is_measured_without_tools(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`--server` leaves the keys as they were, and the built-in generator replaces redis-benchmark."""
    monkeypatch.setenv("PATH", str(tmp_path))
    run = results()
    with Raftkv(tmp_path) as servers:
        port = servers.wait_for_leader().client_port
        call(port, b"SET", b"raftkv-bench:mine", b"1")
        before = call(port, b"KEYS", b"*")
        own_cluster.measure(
            tmp_path, Recorder(run, "own", "raftkv", print), server=f"raftkv://127.0.0.1:{port}", seconds=0.05
        )
        assert call(port, b"KEYS", b"*") == before
        assert sum(figure.builtin_generator for figure in run.figures) == 4
        measured = servers.closed_loop(Load("SET", 2, 0.0, pipeline=3))
        assert call(port, b"DBSIZE") - len(before) == measured.requests == 12


@pytest.mark.parametrize("server", ["", "7002", "127.0.0.1:x", "http://127.0.0.1:1"])
def test_a_mistyped_server_is_refused(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error comes before any connection is made."""
    monkeypatch.delattr(command, "_measure")
    assert CliRunner().invoke(command.bench, ["quick", "--server", server]).exit_code == 2


def test_reports_are_written_without_matplotlib(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The run says what to install for plots."""
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    assert preflight.missing([]) == ["for plots, run pip install matplotlib"]
    command._write(results(1.0), tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == {"results.json", "report.md", "report.html"}


@pytest.mark.long
def test_quick_asks_for_hdrhistogram_before_its_first_round(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "hdrh", None)
    monkeypatch.setattr(command, "interrupt_on_termination", lambda: None)  # keep pytest's signal handlers
    options = ["--scenario", "fixed rate", "--system", "null", "--output", str(tmp_path)]
    done = CliRunner().invoke(command.bench, ["quick", *options])
    before, first_round, _ = done.stderr.partition("round 1 of")
    assert (done.exit_code, bool(first_round)) == (0, True)
    assert "will not measure latency at a fixed rate" in before
    assert "pip install hdrhistogram" in before


@pytest.mark.parametrize(("samples", "count"), [([], 0), ([1.9, 0.1], 0), ([1.0, 1.2], 1)])
def test_a_busy_machine_is_reported(monkeypatch: pytest.MonkeyPatch, samples: list[float], count: int) -> None:
    """A short burst causes no warning."""
    monkeypatch.setattr(preflight, "busy_cores", lambda _: nullcontext(samples))
    assert len(preflight.warnings()) == count


def test_reports_open_with_results_and_show_targets_on_request(tmp_path: Path) -> None:
    """The HTML file also contains its plots and escapes text."""
    run = results(1.0)
    Recorder(run, "SET and GET", "etcd", print).figure("SET", 100, "/s", 1, "clients")
    run.skipped.append("<script>")
    (plot := tmp_path / "set-and-get.throughput.png").write_bytes(b"png")
    assert markdown(run, []).splitlines()[2] == "## SET and GET"
    for render in (markdown, html):
        assert ["MISSED" in render(run, [], targets) for targets in (False, True)] == [False, True]
    assert 'src="data:image/png;base64,cG5n"' in html(run, [plot])
    assert "<li>&lt;script&gt;</li>" in html(run, [])
