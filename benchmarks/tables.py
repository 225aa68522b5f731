"""Format results as one table per scenario with a column per system, for both the terminal and the report."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from raftkv_bench.results import Figure, Results

REFERENCE = "raftkv"
NOTES = (
    "Each figure is the median of its rounds, ± the largest deviation from it.",
    f"[2.5]: {REFERENCE}'s figure is 2.5 times this one.",
    "*: the load generator was nearly saturated, so the system may be faster than shown.",
    "†: measured with the built-in Python load generator, which may limit the rate: not like for like with the others.",
)
TARGET_NOTE = (
    "A release must meet its limits; goals are wishes. "
    "~: the best or worst round would reverse the verdict on this target."
)


class Table(NamedTuple):
    """A table. Each row has a label, a unit, and a cell for each of `systems`."""

    title: str
    systems: list[str]
    rows: list[list[str]]

    def headings(self, separator: str = " ") -> list[str]:
        """Return the heading of each system's column. If the column has ratios, its heading says what they divide."""
        return [
            f"{system}{separator}[{REFERENCE} ÷ {system}]"
            if any(row[column].endswith("]") for row in self.rows)
            else system
            for column, system in enumerate(self.systems, start=2)
        ]


def tables(results: Results) -> list[Table]:
    """Return the figures of all scenarios as tables."""
    return _build_tables(results.figures, _cell)


def client_tables(results: Results) -> list[Table]:
    """Return tables of the load generators' CPU use."""
    figures = [figure for figure in results.figures if figure.client_cores]
    return _build_tables(figures, lambda figure, _: f"{sum(figure.client_cores) / len(figure.client_cores):.2f}")


def _build_tables(figures: Iterable[Figure], cell: Callable[[Figure, Figure | None], str]) -> list[Table]:
    """Build one table per scenario. `cell` receives a figure and raftkv's figure in the same row, if any."""
    scenarios: dict[str, list[Figure]] = {}
    for figure in figures:
        scenarios.setdefault(figure.scenario, []).append(figure)
    found = []
    for title, own in scenarios.items():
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
    text += marks(figure)
    if reference is not None and reference is not figure and median:
        text += f" [{number(reference.median / median)}]"
    return text


def marks(figure: Figure) -> str:
    """Return the marks of `NOTES` that qualify `figure`."""
    return "*" * figure.limited_by_client + "†" * figure.builtin_generator


def number(value: float) -> str:
    """Format `value` with about three significant digits, keeping all digits before the decimal point."""
    if abs(value) >= 100 or value == 0:
        return f"{value:,.0f}"
    return f"{value:.{1 if abs(value) >= 10 else 2 if abs(value) >= 0.1 else 3}f}"
