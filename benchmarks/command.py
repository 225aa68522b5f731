"""`raftkv bench`: measure raftkv and its peers side by side on this machine."""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NoReturn

import click
import msgspec

from raftkv.server.stop_signals import take_for_ctrl_c
from raftkv_bench.polling import BenchmarkFailed

if TYPE_CHECKING:
    from raftkv_bench.results import Results
    from raftkv_bench.scenarios import Chapter, System

PACKAGES = {"hdrh": "hdrhistogram", "kazoo": "kazoo", "matplotlib": "matplotlib"}
"""The modules that the suite needs beyond what raftkv does, and the packages that have them."""

output_option = click.option(
    "--output",
    type=click.Path(file_okay=False, writable=True, path_type=Path),
    help="Write results.json, report.md and the plots into this directory; raftkv-bench-DATE-TIME if not given.",
)
data_dir_option = click.option(
    "--data-dir",
    type=click.Path(file_okay=False, exists=True, path_type=Path),
    help="The servers keep their data below this directory, so its disk is measured; that of temporary files if not given.",
)
system_option = click.option(
    "--system", "systems", multiple=True, help="Measure only this one, such as raftkv or etcd; repeatable."
)
chapter_option = click.option(
    "--chapter",
    "titles",
    multiple=True,
    help="Measure only the chapters with this in their title, such as neighbours; repeatable.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")


@click.group()
def bench() -> None:
    """Measure raftkv and its peers, side by side, on this machine.

    Every system runs as real server processes with what makes its acknowledged writes durable. What is not installed is skipped, with a
    line that says how to install it.
    """


@bench.command()
@system_option
@chapter_option
@output_option
@data_dir_option
@json_option
def quick(
    systems: Sequence[str], titles: Sequence[str], output: Path | None, data_dir: Path | None, as_json: bool
) -> None:
    """Measure the most telling figures, in less than two minutes."""
    _check_packages()
    from raftkv_bench import suites

    _show(_measure("quick", *_chosen(suites.quick(), systems, titles), output, data_dir), as_json)


@bench.command()
@system_option
@chapter_option
@output_option
@data_dir_option
@json_option
def full(
    systems: Sequence[str], titles: Sequence[str], output: Path | None, data_dir: Path | None, as_json: bool
) -> None:
    """Measure everything, in less than forty minutes."""
    _check_packages()
    from raftkv_bench import suites

    _show(_measure("full", *_chosen(suites.full(), systems, titles), output, data_dir), as_json)


@bench.command()
@click.option(
    "--minutes", type=click.FloatRange(min=0, min_open=True), default=60.0, show_default=True, help="How long."
)
@click.option(
    "--rate",
    type=click.IntRange(min=0),
    default=1_000,
    show_default=True,
    help="Requests a second; 0 for all it can take.",
)
@output_option
@data_dir_option
@json_option
def soak(minutes: float, rate: int, output: Path | None, data_dir: Path | None, as_json: bool) -> None:
    """Load raftkv for an hour, and watch its latency, its memory and its leader."""
    _check_packages()
    from raftkv_bench import suites

    _show(_measure("soak", *_chosen(suites.soak(minutes, rate), ()), output, data_dir), as_json)


@bench.command()
@click.argument("python", type=click.Path(dir_okay=False, exists=True))
@click.option("--rounds", type=click.IntRange(min=2), default=5, show_default=True, help="How often each has its turn.")
@output_option
@data_dir_option
@json_option
def against(python: str, rounds: int, output: Path | None, data_dir: Path | None, as_json: bool) -> None:
    """Measure this raftkv against another version, in turns.

    PYTHON is the interpreter that has the other one installed. Ends with exit code 1 if this one needs more processor time for a request,
    by more than the rounds were apart. The other figures depend on who else is busy on this machine.
    """
    _check_packages()
    from raftkv_bench import suites, terminal
    from raftkv_bench.compare import between
    from raftkv_bench.systems.raftkv import Raftkv, installed_for
    from raftkv_bench.workloads.cpu_cost import CPU_UNIT

    other = installed_for(python)
    run = _measure("against", suites.against(other, rounds), [Raftkv, other], output, data_dir)
    changes = between(run.results, other.name, Raftkv.name)
    if as_json:
        _print_json(changes)
    else:
        terminal.print_changes(changes)
    for line in run.results.failed:
        click.echo(f"FAILED: {line}", err=True)
    verdicts = {change.verdict for change in changes if change.unit == CPU_UNIT}
    if not (verdicts or run.results.failed):
        raise click.ClickException(f"no processor time was measured: {'; '.join(run.results.skipped)}")
    sys.exit(1 if run.results.failed or "worse" in verdicts else 0)


@bench.command()
@click.argument("before", type=click.Path(dir_okay=False, exists=True, path_type=Path))
@click.argument("after", type=click.Path(dir_okay=False, exists=True, path_type=Path))
@json_option
def compare(before: Path, after: Path, as_json: bool) -> None:
    """Show what changed between two runs, whose results.json are BEFORE and AFTER."""
    from raftkv_bench import terminal
    from raftkv_bench.compare import compare as changes
    from raftkv_bench.results import read

    try:
        old, new = read(before), read(after)
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from error
    found = changes(old, new)
    if not found:
        raise click.ClickException("the two runs have no figure of raftkv in common")
    if as_json:
        _print_json(found)
    else:
        terminal.print_runs(old, new)
        terminal.print_changes(found)


def _check_packages() -> None:
    """Say what to install, if anything is missing."""
    if missing := [package for module, package in PACKAGES.items() if find_spec(module) is None]:
        raise click.ClickException(f"this needs {', '.join(missing)}: pip install {' '.join(missing)}")


def _print_json(value: object) -> None:
    click.echo(msgspec.json.format(msgspec.json.encode(value), indent=2).decode())


def _chosen(
    planned: list[Chapter], names: Sequence[str], titles: Sequence[str] = ()
) -> tuple[list[Chapter], list[System]]:
    """The chapters that have one of `titles` in theirs, with the systems that are called `names`, and these systems; all where none is
    named."""
    from raftkv_bench.suites import only, taking_part

    if titles:
        wanted = [chapter for chapter in planned if any(title.lower() in chapter.title.lower() for title in titles)]
        if not wanted:
            raise click.UsageError(
                f"no chapter has that in its title; there are {'; '.join(chapter.title for chapter in planned)}"
            )
        planned = wanted
    known = {system.name for system in taking_part(planned)}
    if unknown := sorted(set(names) - known):
        raise click.UsageError(f"there is no system {', '.join(unknown)}; there are {', '.join(sorted(known))}")
    chosen = only(planned, names)
    return chosen, taking_part(chosen)


class _Run(NamedTuple):
    """What came of it, and the directory that has it."""

    results: Results
    place: Path


def _measure(
    suite: str, chapters: Sequence[Chapter], systems: Sequence[System], output: Path | None, data_dir: Path | None
) -> _Run:
    """Run, and write what came of it."""
    from raftkv_bench import terminal
    from raftkv_bench.scenarios import run
    from raftkv_bench.suites import LIMIT_S

    take_for_ctrl_c()  # the servers are ended, and what was measured is written
    place = output or Path(f"raftkv-bench-{datetime.now():%Y%m%d-%H%M%S}")
    place.mkdir(parents=True, exist_ok=True)  # who may not write there is told so now, not when everything was measured
    parent = Path(tempfile.mkdtemp(prefix="raftkv-bench-", dir=data_dir))
    try:
        with terminal.progress(sum(len(chapter.turns) * chapter.rounds for chapter in chapters)) as progress:
            results = run(suite, chapters, systems, parent, progress, LIMIT_S.get(suite, float("inf")))
            return _Run(
                results, _write(results, place)
            )  # before the progress ends, which a terminal that is closed does not take
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from error
    finally:
        if not any(parent.iterdir()):  # else it holds the logs of what failed
            parent.rmdir()
        with suppress(OSError):  # it holds the results
            place.rmdir()


def _show(run: _Run, as_json: bool) -> NoReturn:
    """Print the results. Ends with exit code 1 if anything failed."""
    from raftkv_bench import terminal

    if as_json:
        _print_json(run.results)
    else:
        terminal.print_results(run.results)
        click.echo(
            f"\n{run.place / 'report.md'} has this with plots; raftkv bench compare takes {run.place / 'results.json'}"
        )
    sys.exit(1 if run.results.failed else 0)


def _write(results: Results, directory: Path) -> Path:
    """Everything about a run in files of `directory`, first what the others are made of."""
    from raftkv_bench.results import write

    write(results, directory / "results.json")
    from raftkv_bench.plots import draw
    from raftkv_bench.report import markdown

    (directory / "report.md").write_text(markdown(results, draw(results, directory)), encoding="utf-8")
    return directory
