"""The plot of a run: rate and latency over time, with its outages, errors and changes of leader."""

import math
import textwrap
from pathlib import Path
from typing import Any

from raftkv_bench.cluster_load.result import Result
from raftkv_bench.cluster_load.text import described, products, verdict
from raftkv_bench.plot_backend import plain_log_axis, pyplot, save

_BLUE, _ORANGE, _RED = "#0072b2", "#e69f00", "#b2182b"


def draw(result: Result, path: Path) -> None:
    """Write the plot to `path`, whose suffix selects the format.

    Raises:
        BenchmarkFailed: matplotlib is not installed.
    """
    figure, (rate, latency) = pyplot().subplots(2, 1, sharex=True, figsize=(9, 6), layout="constrained")
    rows = result.seconds
    edges = [0, *(row.second for row in rows)]

    def steps(axes: Any, values: list[float | None], label: str, colour: str) -> None:
        shown = [math.nan if value is None else value for value in values]
        axes.stairs(shown, edges, baseline=None, label=label, color=colour, linewidth=1.6)

    steps(rate, [row.rate for row in rows], "successful", _BLUE)
    if result.errors:
        failed = [((began + row.second) / 2, row.errors) for began, row in zip(edges, rows, strict=False) if row.errors]
        rate.plot(*zip(*failed, strict=True), "x", label="failed", color=_RED, clip_on=False, zorder=3)
    rate.set_ylabel("requests per second")
    rate.set_ylim(0, 1.1 * max(1, *(max(row.rate, row.errors) for row in rows)))
    rate.yaxis.set_major_formatter("{x:,.10g}")
    steps(latency, [row.p99_ms for row in rows], "p99", _ORANGE)
    steps(latency, [row.p50_ms for row in rows], "p50", _BLUE)
    if result.requests:
        plain_log_axis(latency)
    latency.set_ylabel("latency (ms)")
    latency.set_xlabel("seconds")
    latency.set_xlim(0, edges[-1])
    for axes in (rate, latency):
        _mark(axes, result, has_labels=axes is rate)
        axes.spines[["top", "right"]].set_visible(False)
        axes.legend(frameon=False, loc="upper left", bbox_to_anchor=(1, 1), fontsize=9)
    figure.suptitle(f"{products(result.servers)}: {described(result.plan)}", fontsize=12, parse_math=False)
    outcome = f"Longest outage {result.longest_outage_ms:,.0f} ms; {result.errors:,} errors; {verdict(result)}"
    rate.set_title(textwrap.fill(outcome, 100), fontsize=10, parse_math=False)
    save(figure, path)


def _mark(axes: Any, result: Result, has_labels: bool) -> None:
    for index, outage in enumerate(result.outages):
        label = "outage" if has_labels and not index else None
        axes.axvspan(outage.from_s, outage.to_s, color=_RED, alpha=0.2, label=label)
    for index, change in enumerate(result.leader_changes):
        label = "new leader" if has_labels and not index else None
        axes.axvline(change.at_s, color="#444444", linestyle=":", linewidth=1.2, label=label)
