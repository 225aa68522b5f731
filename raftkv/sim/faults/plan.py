"""Which faults a storm brings, and when: a plan that can be thinned out.

A *firing* is one fault at one time. Its number, with the seed, names a random stream of its own, from which its time and every choice
that it makes are drawn. So leaving firings out changes nothing about the others, and a plan that breaks something can be reduced to
the firings that it takes (`sim.shrink`).
"""

from __future__ import annotations

import random
from collections.abc import Collection

from msgspec import Struct

from raftkv.sim.swarm import Rates


class PlannedFault(Struct, frozen=True):
    """One fault. `at_ms` counts from the beginning of the storm."""

    number: int
    kind: str
    at_ms: int


def stream(seed: int, *names: object) -> random.Random:
    """A random stream that is a function of the seed and of what it is for."""
    return random.Random("/".join(map(str, (seed, *names))))


def choices(seed: int, planned: PlannedFault) -> random.Random:
    """The stream from which a firing draws its choices."""
    return stream(seed, "firing", planned.number, "choices")


def draw_plan(seed: int, rates: Rates, fault_phase_ms: int) -> tuple[PlannedFault, ...]:
    """The firings of a storm that is `fault_phase_ms` long, in the order of their time. Each kind comes as often as a process without memory
    that has the rate of that kind."""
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
    """A part of a plan: only the firings `keep` (None: all), and nothing after `fault_phase_ms` (None: the whole storm)."""

    keep: tuple[int, ...] | None = None
    fault_phase_ms: int | None = None

    def of(self, planned_faults: Collection[PlannedFault]) -> tuple[PlannedFault, ...]:
        """What is left of `planned_faults`."""
        kept = None if self.keep is None else set(self.keep)
        return tuple(
            planned
            for planned in planned_faults
            if (kept is None or planned.number in kept)
            and (self.fault_phase_ms is None or planned.at_ms < self.fault_phase_ms)
        )
