"""Two runs beside each other: what got better, what got worse, and what cannot be told.

Runs on different machines, or on one that was busy, differ for that reason alone. So a change counts only where the other systems,
measured in turns with raftkv, stayed what they were.
"""

from __future__ import annotations

import statistics
from typing import Literal

from msgspec import Struct

from raftkv_bench.results import HIGHER_IS_BETTER, Figure, Results
from raftkv_bench.tables import REFERENCE

Verdict = Literal["better", "worse", "same", "unclear"]
LEAST = 0.1
"""A smaller change is none: a run is never repeated that exactly."""
LEAST_OF_ONE_ROUND = 1.0
"""Nobody knows how far a second round would have been from the only one."""


class Change(Struct, frozen=True):
    """A figure of raftkv in both runs. `ratio`: after by before, None where that was 0. `others`: the median of that ratio for the other
    systems, if any has the figure in both. `verdict`: `same` when the change is no larger than the spread of the rounds, `unclear` when
    others changed too."""

    chapter: str
    label: str
    unit: str
    before: float
    after: float
    ratio: float | None
    others: float | None
    verdict: Verdict


def compare(before: Results, after: Results) -> list[Change]:
    """All figures of raftkv that both runs have, in the order of the first."""
    found = {(figure.system, figure.key): figure for figure in after.figures}
    pairs = [
        (figure, found[figure.system, figure.key]) for figure in before.figures if (figure.system, figure.key) in found
    ]
    changes = []
    for old, new in pairs:
        if old.system == REFERENCE:
            others = _of_others([pair for pair in pairs if pair[0].key == old.key])
            verdict = _verdict(old, new, others)
            changes.append(
                Change(old.chapter, old.label, old.unit, old.median, new.median, _ratio(old, new), others, verdict)
            )
    return changes


def between(results: Results, before: str, after: str) -> list[Change]:
    """How the system `after` differs from `before`, which took turns in one run."""
    found = {figure.key: figure for figure in results.figures if figure.system == before}
    pairs = [
        (found[figure.key], figure) for figure in results.figures if figure.system == after and figure.key in found
    ]
    return [
        Change(
            old.chapter, old.label, old.unit, old.median, new.median, _ratio(old, new), None, _verdict(old, new, None)
        )
        for old, new in pairs
    ]


def _ratio(old: Figure, new: Figure) -> float | None:
    return new.median / old.median if old.median else None


def _of_others(pairs: list[tuple[Figure, Figure]]) -> float | None:
    ratios = [ratio for old, new in pairs if not old.system.startswith(REFERENCE) and (ratio := _ratio(old, new))]
    return statistics.median(ratios) if ratios else None


def _verdict(old: Figure, new: Figure, others: float | None) -> Verdict:
    least = LEAST if min(len(old.values), len(new.values)) > 1 else LEAST_OF_ONE_ROUND
    margin = 1 + max(least, old.spread + new.spread)
    if old.median <= new.median * margin and new.median <= old.median * margin:
        return "same"
    if others is not None and not 1 / (1 + LEAST) <= others <= 1 + LEAST:
        return "unclear"
    return "better" if (new.median > old.median) == (old.unit in HIGHER_IS_BETTER) else "worse"
