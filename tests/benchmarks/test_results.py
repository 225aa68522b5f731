"""Tests for results files, tables, reports, plots and comparisons."""

import re
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from raftkv_bench import command
from raftkv_bench.compare import compare
from raftkv_bench.html_report import html
from raftkv_bench.interpreter import ADVICE, optimizations
from raftkv_bench.plots import draw
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.report import facts, markdown
from raftkv_bench.results import Recorder, read, write
from raftkv_bench.tables import tables
from raftkv_bench.terminal import print_changes
from tests.benchmarks.sample_results import results


def test_a_table_has_medians_spreads_and_ratios() -> None:
    """A cell shows the median, the spread, the ratio to raftkv, and whether the client was the bottleneck."""
    [table] = tables(results(190.0, 200.0, 220.0))
    assert table.systems == ["raftkv", "Redis"]
    assert table.rows[0] == ["SET, 1 client", "/s", "200 ±10%", "100* [2.00]"]
    assert table.rows[2] == ["SET, 8 clients", "/s", "1,600 ±10%", "800* [2.00]"]


def test_a_heading_says_what_the_ratios_in_its_column_divide() -> None:
    """The tables of the load generator's cores have no ratios."""
    run = results(200.0)
    headings = [line for line in markdown(run, []).splitlines() if line.startswith("|  |")]
    assert headings == ["|  |  | raftkv | Redis [raftkv ÷ Redis] |", "|  |  | raftkv | Redis |"]
    assert html(run, []).count("<th>Redis [raftkv ÷ Redis]</th>") == 1


@pytest.mark.long
def test_the_published_reports_show_their_results_in_the_current_form() -> None:
    reports = sorted((Path(__file__).parents[2] / "benchmarks/reference").rglob("report.md"))
    assert reports
    for report in reports:
        published = report.read_text(encoding="utf-8")
        plots = [Path(name) for name in re.findall(r"\]\((\S+\.png)\)", published)]
        assert published == markdown(read(report.with_name("results.json")), plots), report


def test_results_are_read_as_they_were_written(tmp_path: Path) -> None:
    """Results survive a JSON round trip, and the error for any other file names it."""
    path = tmp_path / "results.json"
    write(results(1.0), path)
    assert read(path) == results(1.0)
    path.write_text('{"format": 1}', encoding="utf-8")
    with pytest.raises(BenchmarkFailed, match=r"results\.json is not a raftkv bench results file"):
        read(path)


@pytest.mark.parametrize(
    ("rates", "verdict"),
    [
        ((118.0, 126.0), "unclear"),
        ((105.0, 106.0), "same"),
        ((220.0, 221.0), "better"),
        ((50.0, 51.0), "worse"),
        ((190.0,), "unclear"),
        ((20.0, 217.0, 400.0), "unclear"),
    ],
)
def test_a_change_within_the_spread_is_unclear(rates: tuple[float, ...], verdict: str) -> None:
    """A change must exceed both the spread and 10%, or a factor of 2 with a single round. Higher rates are better."""
    assert compare(results(100.0, 110.0, 120.0), results(*rates))[0].verdict == verdict


def test_a_change_shared_by_other_systems_is_unclear() -> None:
    """The verdict is unclear if Redis changed too. A latency that grows while Redis's does not is worse."""
    [rate, latency, *_] = compare(results(100.0, 100.0), results(250.0, 250.0, redis=200.0, ms=3.0))
    assert (rate.ratio, rate.others, rate.verdict) == (2.5, 2.0, "unclear")
    assert (latency.ratio, latency.others, latency.verdict) == (3.0, 1.0, "worse")


def test_a_change_of_the_load_generator_is_not_credited_to_the_cluster(tmp_path: Path) -> None:
    """Results of `quick --server` that name no generator come from the Python client, which is several times slower."""
    old, new = results(100.0, 100.0), results(500.0, 500.0)
    old.suite = new.suite = "quick --server"
    Recorder(new, "SET and GET", "raftkv", lambda _: None).generator("raftkv bench load")
    paths = [tmp_path / "old.json", tmp_path / "new.json"]
    for made, path in zip((old, new), paths, strict=True):
        write(made, path)
    done = CliRunner().invoke(command.bench, ["compare", *map(str, paths)])
    assert (done.exit_code, done.stdout.count("raftkv bench load"), "better" in done.stdout) == (0, 1, False)
    assert compare(old, new)[0].verdict == "unclear"
    old.generator = new.generator
    assert compare(old, new)[0].verdict == "better"


@pytest.mark.parametrize(
    ("before", "after", "ratio", "verdict"), [(0, 3, None, "worse"), (3, 0, 0.0, "better"), (0, 0, None, "same")]
)
def test_figures_of_zero_are_compared(before: float, after: float, ratio: float | None, verdict: str) -> None:
    """A count that rises from zero, such as elections or failed requests, is reported."""
    runs = [results(100.0), results(100.0)]
    for run, elections in zip(runs, (before, after), strict=True):
        Recorder(run, "Soak", "raftkv", lambda _: None).figure("elections", elections, "elections")
    change = compare(*runs)[-1]
    assert (change.label, change.ratio, change.verdict) == ("elections", ratio, verdict)
    print_changes([change])


def test_a_comparison_names_what_failed(tmp_path: Path) -> None:
    """Otherwise the failed trial's figures would silently be missing from the table."""
    paths = [tmp_path / "old.json", tmp_path / "new.json"]
    new = results(100.0)
    new.failed.append("Leader killed, raftkv: no leader")
    for made, path in zip((results(100.0), new), paths, strict=True):
        write(made, path)
    done = CliRunner().invoke(command.bench, ["compare", *map(str, paths)])
    assert done.exit_code == 0
    assert "  FAILED: Leader killed, raftkv: no leader\n" in done.stdout


@pytest.mark.long
def test_a_report_shows_its_plots_and_what_is_missing(tmp_path: Path) -> None:
    """The report links each plot under its scenario, and lists skipped and failed trials."""
    found = results(100.0, 120.0)
    found.skipped.append("etcd: etcd not found; on Debian: apt-get install etcd-server")
    found.failed.append("Growth, raftkv: no leader")
    plots = draw(found, tmp_path)
    page = markdown(found, plots)
    assert {plot.name for plot in plots} == {
        f"set-and-get.{kind}.png" for kind in ("throughput", "latency", "percentiles", "time")
    }
    assert all(plot.stat().st_size > 1_000 and f"]({plot.name})" in page for plot in plots)
    assert "- etcd: etcd not found; on Debian: apt-get install etcd-server\n" in page
    assert "- Growth, raftkv: no leader\n" in page


CONDA = "'--prefix=/opt/conda''--with-lto=full''--enable-optimizations''PROFILE_TASK=-m test --pgo'"
STANDALONE = "'--build=x86_64-unknown-linux-gnu' '--prefix=/install' '--enable-optimizations' '--with-lto' 'CC=clang'"
PYENV = "'--prefix=/home/me/.pyenv/versions/3.11.7' '--enable-shared' 'LDFLAGS=-L/home/me/.pyenv/versions/3.11.7/lib'"
DEBIAN = "'--enable-shared' '--prefix=/usr' '--libdir=/usr/lib/x86_64-linux-gnu' 'CC=x86_64-linux-gnu-gcc'"
FEDORA = "'--prefix=/usr' '--enable-optimizations' '--with-lto=no'"


@pytest.mark.parametrize(
    ("arguments", "found"),
    [
        (CONDA, ["PGO", "LTO"]),
        (STANDALONE, ["PGO", "LTO"]),
        (PYENV, []),
        (DEBIAN, None),
        (FEDORA, ["PGO"]),
        ("", None),
        (None, None),
    ],
)
def test_build_options_are_detected(arguments: str | None, found: list[str] | None) -> None:
    """Debian reports the arguments of a different build, and Windows reports none."""
    assert optimizations(arguments) == found


@pytest.mark.parametrize(
    ("built_with", "reported", "advised"),
    [
        (["PGO", "LTO"], "Python 3.11 (PGO and LTO)", False),
        (["PGO"], "Python 3.11 (PGO)", False),
        ([], "Python 3.11 (neither PGO nor LTO)", True),
        (None, "Python 3.11 (build options unknown)", False),
    ],
)
def test_a_slow_interpreter_is_named(built_with: list[str] | None, reported: str, advised: bool) -> None:
    """The report describes the build, and adds advice if PGO is missing."""
    found = results(1.0)
    found.machine = replace(found.machine, python_built_with=built_with)
    lines = facts(found)
    assert lines[0].endswith(reported)
    assert (ADVICE in lines) == advised


def test_results_without_build_options_can_be_read(tmp_path: Path) -> None:
    """`raftkv bench compare` accepts results without `python_built_with`."""
    path = tmp_path / "results.json"
    write(results(1.0), path)
    old = msgspec.json.decode(path.read_bytes())
    del old["machine"]["python_built_with"]
    path.write_bytes(msgspec.json.encode(old))
    assert read(path).machine.python_built_with is None


def test_a_directory_without_a_disk_is_named() -> None:
    """If fsync takes no time, the report warns that durability was not measured."""
    found = results(1.0)
    found.fsync_ms = [0.001]
    assert "**/tmp is not on a disk" in markdown(found, [])
