"""What a seed covers: the features that it draws, and the hazards that its run reaches.

A *feature* is a field of the seed's `Swarm` that differs from its default. So a new field counts without being listed.
"""

from functools import cache
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, structs

from raftkv.sim.cluster import Run
from raftkv.sim.coverage.hazards import HAZARDS
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import draw_swarm
from tests.sim.chosen_seeds.scenarios import SCENARIOS
from tests.sim.one_seed import run_seed

SEEDS_FILE = Path(__file__).with_name("seeds.txt")
ALL_HAZARDS = frozenset(f"hazard {name}" for name in HAZARDS)


class Seed(NamedTuple):
    """A seed that draws its own swarm, written as `7`, or that runs in one of the `SCENARIOS`, as `7/task-shared`."""

    number: int
    scenario: str = ""

    def __str__(self):
        return f"{self.number}/{self.scenario}".rstrip("/")

    @property
    def swarm(self):
        return SCENARIOS[self.scenario] if self.scenario else draw_swarm(self.number, stream(self.number, "swarm"))

    def run(self):
        return run_seed(self.number, Run(swarm=self.swarm if self.scenario else None))


SURVEYED = [Seed(number) for number in range(1, 1_001)]
"""The seeds that are drawn, but not run, to learn which features exist."""


def chosen_seeds():
    names = [line.split()[0].partition("/") for line in SEEDS_FILE.read_text().splitlines() if line[:1].isdigit()]
    return [Seed(int(number), scenario) for number, _, scenario in names]


def _features(settings, prefix=""):
    for field in structs.fields(settings):
        value, name = getattr(settings, field.name), prefix + field.name
        if isinstance(value, Struct):
            yield from _features(value, f"{name}.")
        elif name == "successor" and value:
            yield f"{name} {value}"
        elif value != field.default and (value or not field.required):
            yield name


@cache
def features_of(seed):
    """A scenario adds no feature, because it lacks the faults that a drawn swarm combines with it."""
    return frozenset(() if seed.scenario else _features(seed.swarm))


def all_features():
    return frozenset().union(*map(features_of, SURVEYED))


def hazards_of(outcome):
    return frozenset(f"hazard {name}" for name, count in outcome.hazards.items() if count)
