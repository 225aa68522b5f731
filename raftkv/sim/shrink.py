"""Shrinks the fault plan of a failing seed to a small one that still breaks the same rule.

Delta debugging (Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", 2002) removes faults, and
then a bisection shortens the fault phase. Each trial is a whole run, so the number of trials is limited. The result
always breaks the rule, but may not be minimal.
"""

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from raftkv.sim.cluster import Cluster, Run, simulate
from raftkv.sim.faults.plan import PlannedFault, PlanSubset
from raftkv.sim.trace import Violation

MAX_RUNS = 60


class ShrunkPlan(Struct, frozen=True):
    """A reduced plan that still breaks the rule, and the number of runs that it took to find."""

    subset: PlanSubset
    planned_faults: tuple[PlannedFault, ...]
    runs: int


class _Trials:
    """Runs subsets of a plan and caches the results, up to `max_runs` runs."""

    def __init__(self, breaks: Callable[[PlanSubset], bool], max_runs: int) -> None:
        self.runs = 0
        self._breaks = breaks
        self._max_runs = max_runs
        self._known: dict[PlanSubset, bool] = {}

    @property
    def exhausted(self) -> bool:
        return self.runs >= self._max_runs

    def breaks(self, keep: tuple[int, ...], fault_phase_ms: int | None) -> bool:
        """Return whether this subset breaks the rule, or False if no runs are left to find out."""
        subset = PlanSubset(keep, fault_phase_ms)
        known = self._known.get(subset)
        if known is None:
            if self.exhausted:
                return False
            self.runs += 1
            known = self._known[subset] = self._breaks(subset)
        return known


def shrink(seed: int, rule: str, run: Run, max_runs: int | None = None) -> ShrunkPlan:
    """Shrink the plan of `seed`, which breaks `rule` under the options `run`.

    Args:
        max_runs: The most runs to spend; `MAX_RUNS` by default.
    """

    def breaks(subset: PlanSubset) -> bool:
        result = simulate(Cluster(seed, replace(run, subset=subset)))
        return isinstance(result, Violation) and result.rule == rule

    whole = Cluster(seed, run)
    trials = _Trials(breaks, MAX_RUNS if max_runs is None else max_runs)
    keep = _reduce(
        tuple(planned.number for planned in whole.planned_faults),
        lambda kept: trials.breaks(kept, run.subset.fault_phase_ms),
    )
    fault_phase_ms = run.subset.fault_phase_ms
    low, high = 0, whole.swarm.fault_phase_ms if fault_phase_ms is None else fault_phase_ms
    while high - low > 50 and not trials.exhausted:
        middle = (low + high) // 2
        if trials.breaks(keep, middle):
            high = fault_phase_ms = middle
        else:
            low = middle
    subset = PlanSubset(keep, fault_phase_ms)
    kept = Cluster(seed, replace(run, subset=subset)).planned_faults
    return ShrunkPlan(PlanSubset(tuple(planned.number for planned in kept), fault_phase_ms), kept, trials.runs)


def _reduce(items: tuple[int, ...], breaks: Callable[[tuple[int, ...]], bool]) -> tuple[int, ...]:
    """Remove items for as long as `breaks` holds for the rest. `breaks(items)` must be true."""
    if not items or breaks(()):
        return ()
    parts = 2
    while len(items) > 1:
        size = -(-len(items) // parts)
        chunks = [items[start : start + size] for start in range(0, len(items), size)]
        rests = [tuple(item for item in items if item not in chunk) for chunk in chunks]
        smaller = next((part for part in (*chunks, *(rests if parts > 2 else ())) if breaks(part)), None)
        if smaller is None:
            if parts >= len(items):
                break
            parts = min(len(items), 2 * parts)
        else:
            parts = 2 if smaller in chunks else max(parts - 1, 2)
            items = smaller
    return items
