"""The report of `raftkv verify`: totals over many seeds, their coverage, and their failures.

The same seeds give the same report on any machine. The fields of `Report` are the JSON output; `text` formats it for
people.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.sim.cluster import Cluster, PassedSeed, Run
from raftkv.sim.coverage.crash_points import POINTS
from raftkv.sim.coverage.hazards import HAZARDS
from raftkv.sim.faults.plan import PlannedFault, PlanSubset
from raftkv.sim.faults.scheduler import KINDS, MESSAGE_FAULTS
from raftkv.sim.runner import FailedSeed, Result
from raftkv.sim.shrink import shrink

SUITE_SEEDS: Final = 3_500
SUITE_FAULTS: Final = 1_000
"""How often a suite must inject each kind of fault."""

SUITE_POINTS: Final = 100
"""How often a suite must crash a node at each failure point."""


class HazardCoverage(Struct, frozen=True):
    """A hazard, and how often its situation arose."""

    number: int
    name: str
    title: str
    situation: str
    count: int


class FailureReport(Struct, frozen=True):
    """A rule that a seed broke, and how to reproduce the failure.

    `schedule` is the smallest set of faults found to break the same rule, in a fault phase of `storm_ms`. Finding it
    took `runs` further runs. `options` is the seed's `Swarm`.
    """

    seed: int
    rule: str
    what: str
    options: dict[str, object]
    schedule: tuple[PlannedFault, ...]
    storm_ms: int
    runs: int
    command: str


class Report(Struct, frozen=True, kw_only=True):
    """Totals over a range of seeds. Faults, failure points and hazards that never occurred are listed with 0."""

    runs: int
    first_seed: int
    last_seed: int
    events: int
    simulated_ms: int
    elections: int
    entries: int
    commands: int
    acknowledged: int
    acknowledged_writes: int
    refused: int
    unknown: int
    slowest_recovery_ms: int
    slowest_recovery_seed: int
    faults: dict[str, int]
    failure_points: dict[str, int]
    hazards: list[HazardCoverage]
    events_by_name: dict[str, int]
    found: list[FailureReport]

    @property
    def uncovered(self) -> list[HazardCoverage]:
        """The hazards whose situation never arose."""
        return [hazard for hazard in self.hazards if not hazard.count]

    def shortfalls(self) -> list[str]:
        """Return a line for each fault kind and failure point that occurred less often than a suite requires."""
        faults = [
            f"fault {kind}: {count} of {SUITE_FAULTS}" for kind, count in self.faults.items() if count < SUITE_FAULTS
        ]
        return faults + [
            f"failure point {name}: {count} of {SUITE_POINTS}"
            for name, count in self.failure_points.items()
            if count < SUITE_POINTS
        ]


def explain(broken: FailedSeed, subset: PlanSubset) -> FailureReport:
    """Shrink the fault plan of a failed seed, and return it with the command that reproduces the failure."""
    schedule = shrink(broken.seed, broken.rule, Run(subset=subset))
    cluster = Cluster(broken.seed, Run(subset=schedule.subset))
    kept = ",".join(str(planned.number) for planned in schedule.planned_faults) or "none"
    fault_phase_ms = (
        cluster.swarm.fault_phase_ms if schedule.subset.fault_phase_ms is None else schedule.subset.fault_phase_ms
    )
    return FailureReport(
        seed=broken.seed,
        rule=broken.rule,
        what=broken.what,
        options=msgspec.to_builtins(cluster.swarm),
        schedule=schedule.planned_faults,
        storm_ms=fault_phase_ms,
        runs=schedule.runs,
        command=f"raftkv verify --seed {broken.seed} --keep {kept} --fault-ms {fault_phase_ms} --trace",
    )


def report(results: Iterable[Result], found: list[FailureReport]) -> Report:
    """Sum up `results`. `found` has one explanation for each `FailedSeed` among them."""
    outcomes = [result for result in results if isinstance(result, PassedSeed)]
    seeds = [outcome.seed for outcome in outcomes] + [one.seed for one in found]
    faults: Counter[str] = Counter()
    points: Counter[str] = Counter()
    hazards: Counter[str] = Counter()
    names: Counter[str] = Counter()
    for outcome in outcomes:
        faults.update(outcome.faults)
        points.update(outcome.points)
        hazards.update(outcome.hazards)
        names.update(outcome.counts)
    slowest = max(outcomes, key=lambda outcome: outcome.recovery_ms, default=None)
    return Report(
        runs=len(seeds),
        first_seed=min(seeds, default=0),
        last_seed=max(seeds, default=0),
        events=sum(outcome.events for outcome in outcomes),
        simulated_ms=sum(outcome.simulated_ms for outcome in outcomes),
        elections=names["elected"],
        entries=sum(outcome.entries for outcome in outcomes),
        commands=sum(outcome.commands for outcome in outcomes),
        acknowledged=sum(outcome.acknowledged for outcome in outcomes),
        acknowledged_writes=sum(outcome.acknowledged_writes for outcome in outcomes),
        refused=sum(outcome.refused for outcome in outcomes),
        unknown=sum(outcome.unknown for outcome in outcomes),
        slowest_recovery_ms=slowest.recovery_ms if slowest else 0,
        slowest_recovery_seed=slowest.seed if slowest else 0,
        faults={kind: faults[kind] for kind in (*KINDS, *MESSAGE_FAULTS)},
        failure_points={name: points[name] for name in sorted({*POINTS, *points})},
        hazards=[
            HazardCoverage(hazard.number, hazard.name, hazard.title, hazard.situation, hazards[hazard.name])
            for hazard in HAZARDS.values()
        ],
        events_by_name=dict(sorted(names.items())),
        found=found,
    )


def progress(report: Report, seeds: int) -> str:
    """Return one line on a suite of `seeds` seeds, given the `report` of those that have finished."""
    return (
        f"{report.runs} of {seeds} seeds ({report.first_seed} to {report.last_seed}): {len(report.found)} failed; "
        f"{len(report.hazards) - len(report.uncovered)} of {len(report.hazards)} hazards covered; "
        f"{len(report.shortfalls())} kinds of fault and failure points are still too rare"
    )


def text(report: Report) -> Iterator[str]:
    """Yield the lines of the human-readable report."""
    yield (
        f"{report.runs} runs (seeds {report.first_seed} to {report.last_seed}), {report.events} events, "
        f"{report.simulated_ms / 1e3:.0f} s of simulated time, {report.elections} elections"
    )
    yield (
        f"{report.acknowledged_writes} acknowledged writes of {report.commands} in the log; "
        f"of all requests {report.acknowledged} were answered, {report.refused} refused, "
        f"{report.unknown} with an unknown outcome"
    )
    yield f"slowest recovery: {report.slowest_recovery_ms} ms (seed {report.slowest_recovery_seed})"
    yield ""
    yield "faults"
    yield from _columns(report.faults)
    yield ""
    yield "crashes at failure points"
    yield from _columns(report.failure_points)
    yield ""
    yield f"hazards: {len(report.hazards) - len(report.uncovered)} of {len(report.hazards)} covered"
    for hazard in report.hazards:
        yield f"  {hazard.name:26}{hazard.count or 'NOT COVERED':>11}  {hazard.situation}"
    for found in report.found:
        yield ""
        yield from _failure_lines(found)


def _columns(counts: dict[str, int]) -> Iterator[str]:
    """Yield the names and their counts in two columns."""
    cells = [f"{name:38}{count:>8}" for name, count in counts.items()]
    half = -(-len(cells) // 2)
    for number in range(half):
        yield "  " + "    ".join(cells[number::half])


def _failure_lines(found: FailureReport) -> Iterator[str]:
    yield f"BROKEN in seed {found.seed}: {found.rule}"
    yield f"  {found.what}"
    yield "drawn options"
    for name, value in found.options.items():
        yield f"  {name:18} {value}"
    yield (
        f"smallest schedule found in {found.runs} more runs: "
        f"{len(found.schedule)} faults in a fault phase of {found.storm_ms} ms"
    )
    for planned in found.schedule:
        yield f"  {planned.at_ms:>7} ms  {planned.kind} (number {planned.number})"
    yield "to reproduce:"
    yield f"  {found.command}"
