"""Tests for the summary that opens the HTML report."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftkv_bench.html_report import html
from raftkv_bench.results import Figure, Results, read
from raftkv_bench.summary import summary
from raftkv_bench.tables import NOTES
from tests.benchmarks.sample_results import results


def pair(unit: str, ours: list[float], theirs: list[float], system: str = "etcd", name: str = "x") -> Results:
    """Return results with one figure of raftkv and one of `system`."""
    run = results()
    run.figures = [
        Figure(scenario="S", name=name, system=owner, unit=unit, values=values)
        for owner, values in (("raftkv", ours), (system, theirs))
    ]
    return run


def test_the_summary_names_losses_before_wins_with_their_figures_and_marks() -> None:
    """Here raftkv has half of Redis's rate, and a quarter of its latency."""
    own, redis, _ = summary(results(50.0, ms=0.25))
    assert own.text == "In “SET and GET”, raftkv (durable) reached 400/s (SET, 8 clients)."
    assert redis.text == "Against Redis, raftkv is slower in 2 and is faster in 2 of 4 figures."
    assert redis.details == [
        "raftkv is slower in “SET and GET” (2 of 4 figures): 50.0/s against 100/s* for SET, 1 client.",
        "raftkv is faster in “SET and GET” (2 of 4 figures): 0.25 ms against 1.00 ms for SET: p50, 1 client.",
    ]


@pytest.mark.parametrize(
    ("unit", "ours", "theirs", "verdict"),
    [
        ("/s", [200], [100], "is faster"),
        ("ms", [200], [100], "is slower"),
        ("MB", [200], [100], "uses more resources"),
        ("% of a core", [0], [1], "uses fewer resources"),
        ("/s", [0], [1], "is slower"),
        ("ms", [0], [0], "is level"),
        ("/s", [105], [100], "is level"),
    ],
)
def test_a_verdict_follows_the_unit_and_ignores_noise(
    unit: str, ours: list[float], theirs: list[float], verdict: str
) -> None:
    """Small differences are level."""
    assert summary(pair(unit, ours, theirs))[-2].text == f"Against etcd, raftkv {verdict} in 1 of 1 figure."


def test_a_large_difference_with_overlapping_rounds_is_unclear() -> None:
    run = pair("/s", [8_000, 8_205, 22_000], [21_097])
    assert summary(run)[-2].text == "Against etcd, the result is unclear in 1 of 1 figure."
    assert summary(run)[-2].details == ["The result is unclear in “S” (1 of 1 figure): 8,205/s against 21,097/s for x."]
    run.figures += pair("ms", [1], [1]).figures
    assert summary(run)[-2].text == "Against etcd, raftkv is level in 1 of 2 figures. The result is unclear in 1."


def test_a_scenario_is_quoted_by_its_largest_difference() -> None:
    """A mild loss does not hide a severe one."""
    run = pair("ms", [2], [1], name="mild")
    run.figures += pair("ms", [9], [1], name="severe").figures
    assert summary(run)[0].details == ["raftkv is slower in “S” (2 of 2 figures): 9.00 ms against 1.00 ms for severe."]


@pytest.mark.parametrize(
    "run",
    [
        pair("killed", [2], [1]),
        pair("ms", [2], [1], name="SET at 1,000/s: send lag, p99"),
        *(pair("ms", [2], [1], system) for system in ("null", "baseline", "raftkv, TLS")),
    ],
)
def test_counts_test_servers_and_variants_of_raftkv_are_not_compared(run: Results) -> None:
    """The summary then says that it has no comparison."""
    assert [paragraph.text for paragraph in summary(run)] == ["This run compares raftkv with no other system."]


def test_the_html_report_opens_with_the_summary_and_the_key() -> None:
    """Only failures and warnings precede them, and their text is escaped."""
    run = pair("ms", [2], [1], "<b>")
    assert re.findall("<h2>(.*?)</h2>", html(run, []))[:3] == ["Summary", "Notation", "S"]
    run.failed.append("a trial")
    page = html(run, [])
    assert re.findall("<h2>(.*?)</h2>", page)[:2] == ["Failed", "Summary"]
    assert page.index("Against &lt;b&gt;") < page.index(NOTES[-1]) < page.index("<table>")
    assert page.count(NOTES[-1]) == 1


def test_a_stored_run_is_summarized() -> None:
    """In the reference run, a single Redis is faster."""
    found = summary(read(Path(__file__).parents[2] / "benchmarks/reference/results.json"))
    [redis] = [paragraph for paragraph in found if paragraph.text.startswith("Against Redis (")]
    assert redis.details[0].startswith("raftkv is slower in “SET and GET”")


@pytest.mark.parametrize(
    ("built_in", "favoured"), [({"etcd"}, "raftkv"), ({"raftkv"}, "etcd"), ({"raftkv", "etcd"}, None)]
)
def test_the_summary_says_when_the_load_generators_differ(built_in: set[str], favoured: str | None) -> None:
    run = pair("/s", [200], [100])
    run.figures = [replace(figure, builtin_generator=figure.system in built_in) for figure in run.figures]
    caveats = [detail for detail in summary(run)[-2].details if "not like for like" in detail]
    assert [caveat.rpartition(" ")[2] for caveat in caveats] == ([f"{favoured}."] if favoured else [])
