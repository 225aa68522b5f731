"""Results as tables: one a chapter, with a column for each system. The terminal and the report show the same."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftkv_bench.results import Figure, Results

REFERENCE = "raftkv"
NOTES = (
    "Each figure is the median of its rounds, and ± how far they were from it at most.",
    f"[2.5]: {REFERENCE}'s figure is 2.5 times this one.",
    "*: the load generator had hardly more to give, so the system may be able to do more.",
    "~: with the best or the worst rounds, the verdict on a target would be the other one.",
)


class Table(NamedTuple):
    """`rows`: a label, a unit, and a cell for each of `systems`."""

    title: str
    systems: list[str]
    rows: list[list[str]]


def tables(results: Results) -> list[Table]:
    """The figures of all chapters."""
    return _made_of(results.figures, _cell)


def client_tables(results: Results) -> list[Table]:
    """What the load generators used, for all figures that had one."""
    figures = [figure for figure in results.figures if figure.client_cores]
    return _made_of(figures, lambda figure, _: f"{sum(figure.client_cores) / len(figure.client_cores):.2f}")


def _made_of(figures: Iterable[Figure], cell: Callable[[Figure, Figure | None], str]) -> list[Table]:
    """One table for each chapter of `figures`. `cell` is told the figure, and that of the reference in the same row."""
    chapters: dict[str, list[Figure]] = {}
    for figure in figures:
        chapters.setdefault(figure.chapter, []).append(figure)
    found = []
    for title, own in chapters.items():
        systems = list(dict.fromkeys(figure.system for figure in own))
        rows: dict[object, dict[str, Figure]] = {}
        for figure in own:
            rows.setdefault(figure.key, {})[figure.system] = figure
        cells = []
        for row in rows.values():
            any_ = next(iter(row.values()))
            values = [cell(row[system], row.get(REFERENCE)) if system in row else "" for system in systems]
            cells.append([any_.label, any_.unit, *values])
        found.append(Table(title, systems, cells))
    return found


def _cell(figure: Figure, reference: Figure | None) -> str:
    median = figure.median
    text = number(median)
    if len(figure.values) > 1 and median:
        text += f" ±{figure.spread * 100:.0f}%"
    if figure.limited_by_client:
        text += "*"
    if reference is not None and reference is not figure and median:
        text += f" [{number(reference.median / median)}]"
    return text


def number(value: float) -> str:
    """`value` with three digits that count, at least."""
    if abs(value) >= 100 or value == 0:
        return f"{value:,.0f}"
    return f"{value:.{1 if abs(value) >= 10 else 2 if abs(value) >= 0.1 else 3}f}"
