"""The command line of the game day: `python -m tests.game_day --help`."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import click

from tests.drills.namespaces import ISOLATED
from tests.game_day.chains import FIRST_ONLY, LAST_ONLY, chains_of_each, chains_of_pairs
from tests.game_day.play import play
from tests.game_day.procedures import DATA_PROCEDURES, PROCEDURES
from tests.tiers import part


def _isolate():
    """Run this program again in namespaces that have the pages' addresses, and no route to other machines."""
    if os.getpid() != 1 or not os.environ.get("GAME_DAY_IS_ISOLATED"):
        hidden = ("RAFTKV_", "PYTHONDONTWRITEBYTECODE")
        variables = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
        variables |= {"GAME_DAY_IS_ISOLATED": "1", "PATH": f"{os.environ['PATH']}{os.pathsep}/usr/sbin"}
        os.execvpe(ISOLATED[0], [*ISOLATED, sys.executable, *sys.orig_argv[1:]], variables)
    for command in ("link set lo up", "address add 10.0.0.1/16 dev lo"):
        subprocess.run(["ip", *command.split()], check=True)


def _play_all(chain, seed, omitted, keep):
    """Return the number of findings. After each, the rest of the chain gets a new cluster."""
    findings = 0
    while chain:
        click.echo(f"python -m tests.game_day --seed {seed} {' '.join(chain)}")
        root = Path(tempfile.mkdtemp(prefix="raftkv-game-day-"))
        passed, finding = play(chain, root, seed, omitted)
        if finding:
            findings += 1
            click.echo(f"FINDING in {' after '.join(chain[passed::-1][:2])}: {finding}")
        if finding or keep:
            click.echo(f"The transcript and the machines are in {root}")
        else:
            shutil.rmtree(root)
        chain = chain[max(passed, 1) :] if passed < len(chain) - 1 else []
    return findings


@click.command()
@click.argument("chain", nargs=-1, type=click.Choice(list(PROCEDURES)), metavar="[PROCEDURE]...")
@click.option("--each", is_flag=True, help="Run each procedure once, in an order that follows from the seed.")
@click.option("--pairs", is_flag=True, help="Run every ordered pair of the procedures that touch data or backups.")
@click.option(
    "--part", "share", type=part, default="1/1", metavar="K/N", help="Run every Nth chain of those, from the Kth on."
)
@click.option("--seed", default=1, help="Chooses the nodes that the procedures affect.")
@click.option("--without", metavar="WORDS", multiple=True, help="Leave out the commands of steps with these words.")
@click.option("--keep", is_flag=True, help="Keep the transcript and the machines also if there is no finding.")
@click.option("--list", "lists", is_flag=True, help="List the procedures.")
def main(chain, each, pairs, share, seed, without, keep, lists):
    """Follow runbooks one after another on one cluster. Exit with 1 if one leaves it out of production shape."""
    if lists:
        click.echo("\n".join(PROCEDURES))
        return
    if bool(chain) + each + pairs != 1:
        raise click.UsageError("give either procedures, --each or --pairs")
    if FIRST_ONLY in chain[1:] or LAST_ONLY in chain[:-1]:
        raise click.UsageError(f"{FIRST_ONLY} can only come first, and {LAST_ONLY} only last")
    _isolate()
    chains = chains_of_pairs(list(DATA_PROCEDURES)) if pairs else chains_of_each(PROCEDURES, seed) if each else [chain]
    findings = sum(_play_all(list(one), seed, without, keep) for one in chains[share])
    click.echo(f"{sum(len(one) - 1 for one in chains[share])} ordered pairs, {findings} findings")
    sys.exit(findings > 0)


if __name__ == "__main__":
    main()
