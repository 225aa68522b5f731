"""The fault plan of a seed: which faults are injected, and when.

The seed and a fault's number name the random streams from which that fault draws its time and all its choices. Leaving
out some faults therefore changes nothing about the others, which lets `sim.shrink` reduce a failing plan.
"""

import random
from collections.abc import Collection

from msgspec import Struct

from raftkv.sim.swarm import Rates


class PlannedFault(Struct, frozen=True):
    """One fault of a plan. `at_ms` counts from the start of the fault phase."""

    number: int
    kind: str
    at_ms: int


def stream(seed: int, *names: object) -> random.Random:
    """Return a random stream that depends only on `seed` and `names`."""
    return random.Random("/".join(map(str, (seed, *names))))


def choices(seed: int, planned: PlannedFault) -> random.Random:
    """Return the stream from which a planned fault draws its choices."""
    return stream(seed, "firing", planned.number, "choices")


def draw_plan(seed: int, rates: Rates, fault_phase_ms: int) -> tuple[PlannedFault, ...]:
    """Draw the faults of a fault phase, sorted by time. Each kind is a Poisson process with the mean in `rates`."""
    planned_faults: list[PlannedFault] = []
    for kind in rates.__struct_fields__:
        mean_ms: int = getattr(rates, kind)
        counting = stream(seed, "kind", kind)
        reached = counting.expovariate(1.0) * mean_ms if mean_ms else fault_phase_ms
        while reached < fault_phase_ms:
            number = len(planned_faults) + 1
            planned_faults.append(
                PlannedFault(number, kind, int(stream(seed, "firing", number).random() * fault_phase_ms))
            )
            reached += counting.expovariate(1.0) * mean_ms
    return tuple(sorted(planned_faults, key=lambda planned: (planned.at_ms, planned.number)))


class PlanSubset(Struct, frozen=True):
    """Selects the faults whose numbers are in `keep` and that come before `fault_phase_ms`. None means no limit."""

    keep: tuple[int, ...] | None = None
    fault_phase_ms: int | None = None

    def of(self, planned_faults: Collection[PlannedFault]) -> tuple[PlannedFault, ...]:
        """Return the selected faults."""
        kept = None if self.keep is None else set(self.keep)
        return tuple(
            planned
            for planned in planned_faults
            if (kept is None or planned.number in kept)
            and (self.fault_phase_ms is None or planned.at_ms < self.fault_phase_ms)
        )
