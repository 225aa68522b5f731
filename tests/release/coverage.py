"""`python -m tests.release.coverage DIRECTORY …`: the verdict on what the seeds of several jobs have covered.

They must reach every place that deletes or replaces data. Each kind of fault must occur at half the rate per seed that
`raftkv verify --suite` demands, because the counts of fewer seeds vary more. The rates of the failure points are left to
`--suite`: one round of seeds aims at some points only once or twice, and a seed can miss its point.
"""

import json
import math
import sys
from collections import Counter
from pathlib import Path

import click

from raftkv.sim.report import SUITE_FAULTS, SUITE_SEEDS
from tests.sim.data_paths import judge


def totals(reports, field):
    counts = Counter()
    for report in reports:
        counts.update(report[field])
    return counts


def shortfalls(reports):
    """Yield a line for each failed seed, and for each fault that is too rare in the sum of these `raftkv verify` reports."""
    yield from (f"failed: {found['command']}" for report in reports for found in report["found"])
    seeds = sum(report["runs"] for report in reports)
    minimum = math.ceil(SUITE_FAULTS * seeds / SUITE_SEEDS / 2)
    faults = totals(reports, "faults")
    yield from (f"too rare: {name}, {count} of {minimum}" for name, count in faults.items() if count < minimum)


def read(path):
    try:
        return json.loads(path.read_bytes())
    except FileNotFoundError, ValueError:
        sys.exit(f"there is no complete {path}")


def main(*directories):
    reports = [read(Path(directory, "report.json")) for directory in directories]
    unreached = judge([read(Path(directory, "lines.json")) for directory in directories])
    hazards = {hazard["name"] for hazard in reports[0]["hazards"]}
    covered = {hazard["name"] for report in reports for hazard in report["hazards"] if hazard["count"]}
    click.echo(f"hazards that never arose: {', '.join(sorted(hazards - covered)) or 'none'}")
    missed = [name for name, count in totals(reports, "failure_points").items() if not count]
    click.echo(f"failure points that no seed reached: {', '.join(missed) or 'none'}")
    findings = [*shortfalls(reports), *(f"no seed reaches {place.name}" for place in unreached)]
    click.echo("\n".join(findings) or "every fault and data path is covered")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
