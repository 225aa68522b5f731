"""`python -m tests.release.coverage DIRECTORY JOB …`: the verdict on what the seeds of several jobs have covered.

They must reach every place that deletes or replaces data. Each kind of fault and each failure point must occur at half
the rate per seed that `raftkv verify --suite` demands, because the counts of fewer seeds vary more.
"""

import json
import math
import sys
from collections import Counter
from pathlib import Path

import click

from raftkv.sim.report import SUITE_FAULTS, SUITE_POINTS, SUITE_SEEDS
from tests.sim.data_paths import judge


def shortfalls(reports):
    """Yield a line for each failed seed, and for whatever is too rare in the sum of these `raftkv verify` reports."""
    yield from (f"failed: {found['command']}" for report in reports for found in report["found"])
    seeds = sum(report["runs"] for report in reports)
    for field, suite_minimum in (("faults", SUITE_FAULTS), ("failure_points", SUITE_POINTS)):
        minimum = math.ceil(suite_minimum * seeds / SUITE_SEEDS / 2)
        totals = Counter()
        for report in reports:
            totals.update(report[field])
        yield from (f"too rare: {name}, {count} of {minimum}" for name, count in totals.items() if count < minimum)


def read(path):
    try:
        return json.loads(path.read_bytes())
    except (FileNotFoundError, ValueError):
        sys.exit(f"there is no complete {path.name}; run its job first")


def main(directory, *jobs):
    reports = [read(Path(directory, f"{job}.json")) for job in jobs]
    unreached = judge([read(Path(directory, f"{job}.lines.json")) for job in jobs])
    hazards = {hazard["name"] for hazard in reports[0]["hazards"]}
    covered = {hazard["name"] for report in reports for hazard in report["hazards"] if hazard["count"]}
    click.echo(f"hazards that never arose: {', '.join(sorted(hazards - covered)) or 'none'}")
    findings = [*shortfalls(reports), *(f"no seed reaches {place.name}" for place in unreached)]
    click.echo("\n".join(findings) or "every fault, failure point and data path is covered")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
