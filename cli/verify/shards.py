"""The `raftkv verify shards` command."""

import sys
from collections import Counter

import click

from raftkv.sim.runner import FailedSeed
from raftkv.sim.shards.cluster import SplitCluster
from raftkv.sim.trace import Violation
from raftkv_cli.output import json_option, print_json


@click.command()
@click.option("--seeds", type=click.IntRange(min=1), default=20, show_default=True, help="Number of seeds.")
@click.option("--first", type=click.IntRange(min=0), default=1, show_default=True, help="The first seed.")
@click.option("--trace", is_flag=True, help="Print the events of each failed seed to standard error.")
@json_option
def shards(seeds: int, first: int, trace: bool, as_json: bool) -> None:
    """Split simulated clusters under faults.

    Each seed splits one group into two, again after every abort. No slot may have two owners, and the clients' history
    across both groups must be linearizable. Exits with 1 if a seed fails.
    """
    failed, aborted, faults, replies = list[FailedSeed](), 0, Counter[str](), Counter[str]()
    for seed in range(first, first + seeds):
        cluster = SplitCluster(seed, whole_trace=trace)
        try:
            outcome = cluster.run()
        except Violation as violation:
            failed.append(FailedSeed(seed=seed, rule=violation.rule, what=violation.what))
            if trace:
                click.echo(cluster.trace.text(), err=True)
            click.echo(f"seed {seed} FAILED: {violation}", err=True)
            continue
        aborted += outcome.attempts - 1
        faults.update(outcome.faults)
        replies.update(outcome.replies)
    if as_json:
        print_json({"runs": seeds, "aborted": aborted, "faults": {**faults}, "replies": {**replies}, "found": failed})
    else:
        click.echo(
            f"{seeds - len(failed)} of {seeds} seeds passed: {aborted} aborted splits, {faults.total():,} faults of "
            f"{len(faults)} kinds, {replies['acknowledged']:,} operations, {replies['moved']:,} redirects"
        )
    sys.exit(1 if failed else 0)
