"""The `raftkv chaos` command and its subcommands."""

from __future__ import annotations

import random
import shutil
import sys
import tempfile
from itertools import product
from pathlib import Path

import click
from msgspec import Struct

from raftkv.errors import InvalidSettings
from raftkv.server.process.signals import interrupt_on_termination
from raftkv.server.settings import MAX_INITIAL_MEMBERS
from raftkv.storage.state.binding import require_rocksdb
from raftkv_cli.chaos.checker import check_history
from raftkv_cli.chaos.history import read_history
from raftkv_cli.chaos.run import HISTORY_FILE, Report, Run, Settings
from raftkv_cli.chaos.split import STEPS, VICTIMS, SplitRun
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.hints import shell_word
from raftkv_cli.output import json_option, print_json


class CheckedHistory(Struct, frozen=True):
    """The result of `raftkv chaos check`. `stuck` lists the operations that could not be linearized."""

    ok: bool
    operations: int
    findings: list[str]
    stuck: list[str]


@click.group(invoke_without_command=True)
@click.option(
    "--runs",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    help="Number of runs, performed one after another.",
)
@click.option(
    "--seconds",
    type=Seconds(min=1),
    default=20.0,
    show_default=True,
    help="How long to inject faults in each run, in seconds.",
)
@click.option(
    "--nodes", type=click.IntRange(3, MAX_INITIAL_MEMBERS), default=3, show_default=True, help="Number of nodes."
)
@click.option(
    "--clients",
    type=click.IntRange(1, 64),
    default=8,
    show_default=True,
    help="Number of clients that record their operations.",
)
@click.option(
    "--min-rate",
    type=click.FloatRange(min=0, min_open=True),
    default=50.0,
    show_default=True,
    help="Fail a run that averages fewer answered operations per second than this.",
)
@click.option(
    "--seed", type=click.IntRange(min=0), help="Seed of the first run; each further run adds 1.  [default: random]"
)
@click.option(
    "--dir",
    "parent",
    type=UserPath(file_okay=False),
    help="Directory in which each run creates its own subdirectory.  [default: a temporary directory]",
)
@json_option
@click.pass_context
def chaos(
    context: click.Context,
    runs: int,
    seconds: float,
    nodes: int,
    clients: int,
    min_rate: float,
    seed: int | None,
    parent: Path | None,
    as_json: bool,
) -> None:
    """Inject faults into a real local cluster and check its consistency.

    While clients record every reply, nodes are killed, paused, stopped, partitioned and delayed, state stores are
    deleted, disks fill up, log bytes are corrupted and fsync fails. The run passes if no acknowledged write is lost and
    the history is linearizable. Otherwise the exit code is 1 and the run's directory is kept.

    Lock holders, watchers and task workers run as well, and are killed and paused. Nothing may be written under a stale
    token, no watch may skip or repeat an event, and a counter that tasks raise must equal the number of tasks.

    The seed determines the faults but not their exact timing, so a run cannot be reproduced exactly. Faults that this
    machine cannot inject are skipped and reported: filling a disk needs root on Linux, and failing fsync needs strace.
    """
    if context.invoked_subcommand is not None:
        return
    if sys.platform == "win32":
        raise InvalidSettings("Windows has no SIGSTOP: raftkv chaos needs Linux")
    require_rocksdb()
    interrupt_on_termination()  # clean up on SIGTERM too, or a paused node or a mount would outlive this process
    first = random.SystemRandom().randrange(1_000_000) if seed is None else seed
    reports = []
    for number in range(runs):
        settings = Settings(seed=first + number, seconds=seconds, nodes=nodes, clients=clients, min_rate=min_rate)
        directory = _directory(parent, settings.seed)
        run = Run(settings, directory)
        try:
            report = run.run()
        except (KeyboardInterrupt, SystemExit):
            if run.node_findings:
                click.echo(f"interrupted; {directory} shows what was found: {'; '.join(run.node_findings)}", err=True)
            else:  # nothing was found, so the data is of no use
                shutil.rmtree(directory, ignore_errors=True)
            raise
        if report.ok:
            shutil.rmtree(directory)
        reports.append(report)
        if not as_json:
            click.echo(_text(report, number + 1, runs))
    if as_json:
        print_json(reports)
    sys.exit(0 if all(report.ok for report in reports) else 1)


@chaos.command()
@click.argument("file", type=UserPath(dir_okay=False))
@json_option
def check(file: Path, as_json: bool) -> None:
    """Check that a recorded history is linearizable.

    FILE is the history.jsonl that a failed run leaves in its directory. Exits with 1 if the check fails.
    """
    history = read_history(file)
    if not history:
        raise InvalidSettings(f"{file} contains no operations to check")
    findings, stuck = check_history(history)
    if as_json:
        print_json(CheckedHistory(not findings, len(history), findings, stuck))
    else:
        verdict = "FAILED" if findings else "linearizable"
        click.echo(
            "\n".join(
                [f"{len(history):,} operations: {verdict}", *_indented("finding", findings), *_indented("stuck", stuck)]
            )
        )
    sys.exit(1 if findings else 0)


@chaos.command()
@click.option("--step", "steps", type=click.Choice([*STEPS]), multiple=True, help="When to kill.  [default: each]")
@click.option(
    "--kill",
    "victims",
    type=click.Choice(VICTIMS),
    multiple=True,
    help="The parent's leader, a node of the child, or all nodes.  [default: each]",
)
@click.option("--down", type=Seconds(min=0, max=30), default=0.0, show_default=True, help="Seconds until the restart.")
@click.option(
    "--pause", type=Seconds(min=1, max=30), default=4.0, show_default=True, help="Seconds until the split is aborted."
)
@json_option
def split(steps: tuple[str, ...], victims: tuple[str, ...], down: float, pause: float, as_json: bool) -> None:
    """Kill nodes at each step of splitting a local cluster.

    Each run splits a new cluster into two groups of three nodes, while clients write. The split may succeed or be
    aborted, but no acknowledged write may be lost or repeated. Otherwise the exit code is 1, and the run's directory is
    kept.
    """
    interrupt_on_termination()
    reports = []
    for step, victim in product(steps or STEPS, victims or VICTIMS):
        directory, report = Path(tempfile.mkdtemp(prefix="raftkv-chaos-split-")), None
        try:
            report = SplitRun(directory, step, victim, down, pause).run()
        finally:
            if report is None or not report.findings:
                shutil.rmtree(directory, ignore_errors=True)
        reports.append(report)
        if not as_json:
            work = f"{report.operations:,} operations, {report.increments:,} increments"
            verdict = f"FAILED; kept {directory}" if report.findings else "ok"
            line = f"{victim} killed at {step}: {report.outcome}; {work}: {verdict}"
            click.echo("\n".join([line, *_indented("finding", report.findings)]))
    if as_json:
        print_json(reports)
    sys.exit(1 if any(report.findings for report in reports) else 0)


def _directory(parent: Path | None, seed: int) -> Path:
    if parent is None:
        return Path(tempfile.mkdtemp(prefix=f"raftkv-chaos-{seed}-"))
    directory = parent / f"chaos-{seed}"
    try:
        directory.mkdir(parents=True)
    except OSError as error:
        raise InvalidSettings(
            f"{directory} cannot be created: {error.strerror}; choose another --dir or --seed"
        ) from error
    return directory


def _text(report: Report, number: int, runs: int) -> str:
    lines = [
        f"run {number} of {runs}: seed {report.seed} (determines the faults, but not their timing)",
        f"  faults: {_counts(report.faults)}",
        f"  faults of applications: {_counts(report.application_faults)}",
    ]
    if report.recoveries:
        lines.append(f"  recoveries: {_counts(report.recoveries)}")
    if report.no_target:
        lines.append(f"  found no target: {_counts(report.no_target)}")
    lines += [f"  skipped: {reason}" for reason in report.skipped]
    lines += [
        (
            f"  operations: {_counts(report.operations)}; {report.operations_per_second:g}/s answered in "
            f"{report.seconds:g} s"
        ),
        f"  acknowledged writes of unique keys: {report.unique_writes:,}",
        f"  applications: {_counts(report.applications)}",
        f"  longest time without an acknowledged write: {report.longest_gap_ms / 1000:.1f} s",
        f"  verdict: {'ok' if report.ok else 'FAILED'}",
        *_indented("finding", report.findings),
        *_indented("stuck", report.stuck),
    ]
    if report.directory is not None:
        lines.append(
            f"  kept: {report.directory} (the nodes' logs and data; raftkv chaos check "
            f"{shell_word(Path(report.directory, HISTORY_FILE))})"
        )
    return "\n".join(lines)


def _counts(counts: dict[str, int]) -> str:
    return ", ".join(f"{name} {count}" for name, count in counts.items()) or "none"


def _indented(what: str, lines: list[str]) -> list[str]:
    return [f"    {what}: {line}" for line in lines]
