"""Runs the random operator with many seeds: `python -m tests.automation --help`."""

import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import click

from tests.automation import network
from tests.automation.scenarios import SCENARIOS
from tests.automation.scripts import draw_script
from tests.automation.shell import Installation
from tests.automation.steps import run_script
from tests.compat.release import COMMITS, Release
from tests.waiting import DEADLINE_SECONDS


def _install(stack, source):
    if source not in COMMITS:
        return stack.enter_context(Installation(source))
    release = Release(stack.enter_context(tempfile.TemporaryDirectory()), source)
    return stack.enter_context(Installation(path=release.tree))


@click.command()
@click.option("--first", default=1, help="The first seed.")
@click.option("--seeds", default=5, help="The number of seeds.")
@click.option("--syncobj", is_flag=True, help="Operate SyncObjs, through syncobj_admin.")
@click.option("--namespaces", is_flag=True, help="Give each machine a network namespace, instead of using loopback.")
@click.option("--script", multiple=True, help="Run these steps, or the scenario of this name, instead of seeds.")
@click.option("--on", default=sys.executable, metavar="RELEASE|PYTHON", help="Test this instead of the checkout.")
@click.option("--beside", metavar="RELEASE|PYTHON", help="Run half of the nodes from this.")
@click.option("--deadline", default=DEADLINE_SECONDS, help="Seconds to wait for a state that a rule requires.")
@click.option("--verbose", is_flag=True, help="Also print the commands of the runs that pass.")
def main(first, seeds, syncobj, namespaces, script, on, beside, deadline, verbose):
    """Operate real nodes at random. A failed run prints its commands, and keeps its logs."""
    if namespaces and syncobj:
        raise click.UsageError("--syncobj needs loopback, because its programs have no password")
    if namespaces:
        network.isolate()
    machine = network.Namespace if namespaces else network.Loopback
    scripts = {
        text if text in SCENARIOS else f"script {number}": SCENARIOS.get(text, text)
        for number, text in enumerate(script, 1)
    } or {
        f"seed {seed}": draw_script(seed, syncobj=syncobj, mixed=bool(beside)) for seed in range(first, first + seeds)
    }
    failed = []
    with ExitStack() as stack:
        installations = _install(stack, on), beside and _install(stack, beside)
        for name, steps in scripts.items():
            directory, began_s = Path(tempfile.mkdtemp(prefix="raftkv-operator-")), time.monotonic()
            report = run_script(steps, directory, *installations, deadline, machine=machine)
            click.echo(f"{name}: {', '.join(report.violations) or 'passed'} ({time.monotonic() - began_s:.0f} s)")
            if report.violations or verbose:
                click.echo(f"{report.commands}\n# To repeat it: --script '{steps}'\n")
            failed += [name] * bool(report.violations)
            for path in filter(Path.is_dir, directory.iterdir()) if report.violations else [directory]:
                shutil.rmtree(path)  # the commands begin with empty nodes
    click.echo(f"{len(scripts) - len(failed)} of {len(scripts)} passed" + "".join(f"; {one} failed" for one in failed))
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
