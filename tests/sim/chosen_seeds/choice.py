"""Picks seeds that cover the most for their cost, by the greedy algorithm for set cover."""

from collections import Counter
from dataclasses import dataclass


@dataclass(frozen=True)
class Candidate:
    """A seed that has run. `covers` has its features and hazards, and `extras` whatever else it has reached."""

    seed: object
    cpu_s: float
    covers: frozenset
    extras: frozenset = frozenset()


def choose(candidates, budget_s):
    """Return candidates that cover all that any of them covers, even if that exceeds `budget_s`.

    A change to the product changes every run, and a hazard that only one seed reaches is easily lost. So the rest of
    the budget goes first to a second seed for each feature and hazard, and then to the extras.
    """
    chosen = []

    def add(gain, limit_s):
        while True:
            left_s = limit_s - sum(one.cpu_s for one in chosen)
            times = Counter(item for one in chosen for item in one.covers | one.extras)
            scores = {
                one: gain(one, times) / one.cpu_s for one in candidates if one not in chosen and one.cpu_s <= left_s
            }
            if not any(scores.values()):
                return
            chosen.append(max(scores, key=scores.get))

    # A rare item weighs more, because the seeds that have it also bring the common ones.
    seeds_with = Counter(item for one in candidates for item in one.covers)
    add(lambda one, times: sum(1 / seeds_with[item] for item in one.covers if not times[item]), float("inf"))
    add(lambda one, times: sum(times[item] < 2 for item in one.covers), budget_s)
    add(lambda one, times: sum(not times[item] for item in one.extras), budget_s)
    return sorted(chosen, key=lambda one: one.seed)
