"""`python -m tests.random_mutants`: try a seeded sample of faults, and print those that no test catches.

Survivors do not make it fail, because some of them change no behaviour.
"""

import multiprocessing
import sys
from tempfile import TemporaryDirectory

import click
import pytest

from tests.random_mutants.areas import AREAS
from tests.random_mutants.faults import faults_in, sample
from tests.random_mutants.planting import load_functions
from tests.random_mutants.trials import Trials
from tests.tiers import part


def _try_area(name, faults, tests, seconds):
    """Run in a process of its own, because pytest cannot collect twice in one."""
    trials = Trials(faults, load_functions({fault.path for fault in faults}), seconds)
    selection = tests or [*AREAS[name].tests, "-m", "not long"]
    with TemporaryDirectory(prefix="raftkv-faults-") as directory:
        options = ["-qq", "--tb=line", "-p", "no:cacheprovider", "--hypothesis-seed=0", f"--basetemp={directory}/tests"]
        code = pytest.main([*options, *selection], plugins=[trials])
    if code == pytest.ExitCode.OK:
        click.echo(f"{name}: {len(trials.survivors)} of {len(faults)} faults survive")
    sys.exit(code)


@click.command(help=__doc__)
@click.option("--seed", default=1, help="Choose another sample.")
@click.option("--count", default=200, show_default=True, help="The size of the sample.")
@click.option("--area", "areas", type=click.Choice(AREAS), multiple=True, help="Try only this area's share of it.")
@click.option("--part", "share", type=part, default="1/1", metavar="K/N", help="Try only the Kth of N parts of it.")
@click.option("--only", metavar="NAME,...", help="Try these faults instead of a sample.")
@click.option("--seconds", default=5.0, show_default=True, help="The CPU time of the tests that one fault gets.")
@click.argument("tests", nargs=-1)
def main(seed, count, areas, share, only, seconds, tests):
    faults = [fault for area in AREAS.values() for path in area.files() for fault in faults_in(path)]
    if only is None:
        chosen = sample(faults, count, seed)[share]
    else:
        chosen = [fault for fault in faults if fault.name in only.split(",")]
        if unknown := set(only.split(",")) - {fault.name for fault in chosen}:
            raise click.BadParameter(f"the source has no fault {', '.join(sorted(unknown))}", param_hint="--only")
    click.echo(f"Chose {len(chosen)} of {len(faults)} possible faults.")
    for name in areas or AREAS:
        files = AREAS[name].files()
        if own := [fault for fault in chosen if fault.path in files]:
            process = multiprocessing.get_context("fork").Process(target=_try_area, args=(name, own, tests, seconds))
            process.start()
            process.join()
            if process.exitcode:
                sys.exit(1)


if __name__ == "__main__":
    main()
