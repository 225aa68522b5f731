"""Chooses CI's seeds again: `python -m tests.sim.chosen_seeds --help`."""

import sys
from collections import Counter
from itertools import chain, islice
from multiprocessing import get_context

import click

from tests.sim.chosen_seeds.candidates import other_seeds, run_candidate
from tests.sim.chosen_seeds.choice import choose
from tests.sim.chosen_seeds.coverage import (
    ALL_HAZARDS,
    SEEDS_FILE,
    all_features,
    chosen_seeds,
)

HEADER = """\
# The seeds that CI simulates, each with the features and hazards that no other of them covers.
# `make seeds` writes this file.
"""


@click.command()
@click.option("--candidates", default=80, show_default=True, help="Run at least this many seeds.")
@click.option("--most", default=1_000, show_default=True, help="Give up after this many seeds.")
@click.option("--budget", default=75.0, show_default=True, help="CPU seconds that the chosen seeds should take.")
@click.option("--jobs", default=2, show_default=True, help="The number of seeds to run at once.")
def main(candidates, most, budget, jobs):
    """Run the chosen seeds and further ones until all features and hazards are covered, and write the best to seeds.txt."""
    missing, tried, present = set(all_features() | ALL_HAZARDS), [], chosen_seeds()
    with get_context("spawn").Pool(jobs) as pool:
        for one in pool.imap(run_candidate, islice(chain(present, other_seeds(present)), most)):
            if isinstance(one, str):
                sys.exit(one)
            tried.append(one)
            missing -= one.covers
            if len(tried) % 10 == 0:
                click.echo(f"{len(tried)} seeds have run; missing: {', '.join(sorted(missing)) or 'nothing'}", err=True)
            if len(tried) >= candidates and not missing:
                break
        else:
            sys.exit(f"none of {len(tried)} seeds covers {', '.join(sorted(missing))}")
    write(choose(tried, budget), tried)


def write(chosen, tried):
    times = Counter(item for one in chosen for item in one.covers)
    rows = (f"{one.seed!s:<5} {', '.join(sorted(item for item in one.covers if times[item] == 1))}" for one in chosen)
    SEEDS_FILE.write_text(HEADER + "".join(f"{row.rstrip()}\n" for row in rows))
    reached, reachable = (len(frozenset().union(*(one.extras for one in group))) for group in (chosen, tried))
    click.echo(
        f"{len(chosen)} of {len(tried)} seeds cover all {len(times)} features and hazards, and {reached} of the "
        f"{reachable} lines, faults and failure points, in {sum(one.cpu_s for one in chosen):.0f} CPU seconds"
    )


if __name__ == "__main__":
    main()
