"""`python -m tests.release`, which `make release-check` runs once the tests' programs are installed."""

import math
import os
import signal
import sys
import time
from fnmatch import fnmatchcase

import click

from tests.release.jobs import ROOT, all_jobs
from tests.release.runner import ReleaseCheck


def select(jobs, patterns):
    """Return the jobs that match any of the patterns, or all jobs if there is no pattern."""
    for pattern in patterns:
        if not any(fnmatchcase(job.name, pattern) for job in jobs):
            raise click.UsageError(f"no job matches {pattern!r}; MINUTES=0 lists those that have not passed")
    return [job for job in jobs if any(fnmatchcase(job.name, pattern) for pattern in patterns or ["*"])]


@click.command()
@click.option("--minutes", type=click.FloatRange(0), default=math.inf, help="Start no job after this time.")
@click.option("--only", default="", help="Patterns of job names, separated by spaces.")
def main(minutes, only):
    """Run the jobs that have not yet passed."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    check = ReleaseCheck(ROOT)
    jobs = select(all_jobs(), only.split())
    os.environ.pop("RAFTKV_VECTORS", None)  # its job sets it; elsewhere, raftkv would warn of an unknown setting
    began = time.monotonic()
    check.run(jobs, lambda: time.monotonic() < began + 60 * minutes)
    click.echo(f"\nThis run took {(time.monotonic() - began) / 60:.0f} minutes")
    sys.exit(0 if check.report(jobs, "selected jobs" if only else "jobs") else 1)


if __name__ == "__main__":
    main()
