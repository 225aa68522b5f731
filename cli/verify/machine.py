"""`machine`: replicas of a program's own state machine, with random calls, checkpoints and versions."""

from __future__ import annotations

import sys

import click

from raftkv.errors import InvalidSettings
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.verify.machine_replicas import REPLICAS, load, replicas


@click.command()
@click.argument("place", metavar="MODULE:CLASS")
@click.option(
    "--seed",
    type=click.IntRange(0),
    default=1,
    show_default=True,
    metavar="S",
    help="Another seed has other sequences.",
)
@click.option(
    "--sequences", type=click.IntRange(1), default=200, show_default=True, metavar="N", help="How many to try."
)
@json_option
def machine(place: str, seed: int, sequences: int, as_json: bool) -> None:
    """Run replicas of a subclass of raftkv.Machine, and look whether they stay the same.

    Each sequence has random calls of its commands and queries, made from their annotations, in all versions, and checkpoints from which one
    replica begins anew. The processes differ in clock, time zone, random numbers and the order of sets. A difference is shown with the
    shortest sequence that was found for it. The exit code is 1 if there is one.
    """
    try:
        from raftkv_cli.verify.machine_search import search
    except ModuleNotFoundError as error:
        if error.name != "hypothesis":
            raise
        raise InvalidSettings("this needs hypothesis: pip install hypothesis") from error
    kind = load(place)
    with replicas(place, seed) as processes:
        outcome = search(kind, processes, seed, sequences)
    if outcome.found is None and not outcome.calls:
        raise InvalidSettings(
            f"{place} has no command and no query, so nothing was called: mark its methods with raftkv.command"
        )
    if as_json:
        print_json(outcome)
    elif outcome.found is None:
        print_table(
            ("method", "version", "called", "returned"),
            [(one.name, one.version, one.called, one.returned) for one in outcome.calls],
        )
        click.echo(f"\n{outcome.sequences} sequences of calls, {REPLICAS} replicas: always the same")
    else:
        click.echo(f"{outcome.found.what}\n\nthe shortest sequence that was found:")
        for line in outcome.found.steps:
            click.echo(f"    {line}")
        click.echo(f"\nonce more:\n    raftkv verify machine {place} --seed {seed} --sequences {sequences}")
    if outcome.found is not None:
        sys.exit(1)
