"""What people see in a terminal: how far a run is, and what it came to."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, TextColumn, TimeElapsedColumn
from rich.progress import Progress as Bar
from rich.table import Table

from raftkv_bench.compare import Change
from raftkv_bench.report import client_cost, facts
from raftkv_bench.results import Results
from raftkv_bench.scenarios import Progress
from raftkv_bench.tables import NOTES, number, tables
from raftkv_bench.targets import target_tables

WIDE = 160
"""Columns where there is no terminal, so that a log has whole lines."""
COLOURS = {"better": "green", "worse": "red", "same": "dim", "unclear": "yellow"}


class _Shown:
    """A bar that counts turns, on standard error."""

    def __init__(self, bar: Bar, turns: int) -> None:
        self._bar = bar
        self._task = bar.add_task("", total=turns, now="", completed=-1)
        self._turn = ""

    def turn(self, title: str, system: str, round_: str) -> None:
        """The next turn begins."""
        self._turn = f"{title}: {system}, {round_}"
        self._bar.update(self._task, advance=1, description=self._turn, now="")

    def say(self, text: str) -> None:
        """What happens in it."""
        self._bar.update(self._task, now=text)


class _Told:
    """A line for each turn, with the seconds since the begin, where no terminal is."""

    def __init__(self) -> None:
        self._began = time.monotonic()

    def turn(self, title: str, system: str, round_: str) -> None:
        """The next turn begins."""
        print(f"{time.monotonic() - self._began:5.0f} s  {title}: {system}, {round_}", file=sys.stderr, flush=True)

    def say(self, text: str) -> None:
        """Details are for terminals."""


@contextmanager
def progress(turns: int) -> Iterator[Progress]:
    """Shows how far a run of so many turns is. It redraws seldom, since the load has the same processors."""
    console = Console(stderr=True)
    if not console.is_terminal:
        yield _Told()
        return
    columns = (
        BarColumn(20),
        MofNCompleteColumn(),
        TimeElapsedColumn(),
        TextColumn("{task.description}  [dim]{task.fields[now]}"),
    )
    with Bar(*columns, console=console, refresh_per_second=2, transient=True) as bar:
        yield _Shown(bar, turns)


def _output() -> Console:
    console = Console(highlight=False)
    return console if console.is_terminal else Console(highlight=False, width=WIDE)


def print_results(results: Results) -> None:
    """The machine, the tables, and what is missing."""
    console = _output()
    for line in facts(results):
        console.print(line, markup=False)
    for table in (*tables(results), *target_tables(results)):
        shown = Table(title=f"\n{table.title}", title_justify="left", title_style="bold")
        shown.add_column("")
        shown.add_column("")
        for system in table.systems:
            shown.add_column(system, justify="right")
        for row in table.rows:
            shown.add_row(*(cell.replace("[", r"\[") for cell in row))
        console.print(shown)
    for line in (*NOTES, client_cost(results)):
        console.print(line, markup=False)
    for title, lines in (("not measured", results.skipped), ("FAILED", results.failed)):
        for line in lines:
            console.print(f"{title}: {line}", markup=False)


def print_runs(before: Results, after: Results) -> None:
    """When and where two runs were, and what failed in them: its figures are not among those that both have."""
    console = _output()
    for name, results in (("before", before), ("after", after)):
        console.print(f"{name}: {results.began}, raftkv bench {results.suite}", markup=False)
        for line in facts(results)[:3]:
            console.print(f"  {line}", markup=False)
        for line in results.failed:
            console.print(f"  FAILED: {line}", markup=False)


def print_changes(changes: Sequence[Change]) -> None:
    """The changes as a table."""
    console = _output()
    shown = Table()
    for title in ("", "", "before", "after", "times", "others", ""):
        shown.add_column(title, justify="right" if title else "left")
    for change in changes:
        others = "" if change.others is None else f"{change.others:.2f}"
        ratio = "" if change.ratio is None else f"{change.ratio:.2f}"
        cells = number(change.before), number(change.after), ratio, others
        verdict = f"[{COLOURS[change.verdict]}]{change.verdict}[/]"
        shown.add_row(f"{change.chapter}: {change.label}", change.unit, *cells, verdict)
    console.print(shown)
    console.print(
        "times: after by before; others: the same of the other systems; unclear: those changed too, so it may be the machine"
    )
