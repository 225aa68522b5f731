"""Render a run as a Markdown report: the environment, tables, plots, and skipped or failed measurements."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from pathlib import Path

from raftkv_bench import interpreter
from raftkv_bench.machine import NO_DISK_MS
from raftkv_bench.results import Results
from raftkv_bench.tables import NOTES, Table, client_tables, tables
from raftkv_bench.targets import target_tables


def markdown(results: Results, plots: Sequence[Path]) -> str:
    """Return the report. It links to `plots`, which must be in the same directory."""
    lines = [f"# raftkv bench {results.suite}, {results.began[:10]}", ""]
    lines += [f"- {line}" for line in facts(results)]
    lines += ["", *(f"{note}  " for note in NOTES)]
    for table in (*target_tables(results), *tables(results)):
        lines += _table(table, "##")
        lines += [
            f"\n![{plot.stem}]({plot.name})" for plot in plots if plot.stem.startswith(f"{file_name(table.title)}.")
        ]
    if clients := client_tables(results):
        lines += [
            "",
            "## Load generator CPU use",
            "",
            "Average cores used. etcd's tools can use all cores; the other generators use at most one.",
        ]
        for table in clients:
            lines += _table(table, "###")
    for title, found in (("Not measured", results.skipped), ("Failed", results.failed)):
        if found:
            lines += ["", f"## {title}", "", *(f"- {line}" for line in found)]
    return "\n".join(lines) + "\n"


def facts(results: Results) -> list[str]:
    """Return lines that describe the machine and the measured systems."""
    machine = results.machine
    python = interpreter.named(machine.python, machine.python_built_with)
    found = [
        f"{machine.processor}, {machine.cores} cores, {machine.memory_gb:g} GiB; {machine.system}; {python}",
        f"servers and load generators share this machine; the run took {results.seconds / 60:.1f} minutes",
    ]
    if results.fsync_ms:
        low, median, high = min(results.fsync_ms), statistics.median(results.fsync_ms), max(results.fsync_ms)
        found.append(f"a 4 KiB fsync takes {median:.2f} ms ({low:.2f} to {high:.2f} during the run)")
        if median < NO_DISK_MS:
            found.append(f"**{machine.directory} is not on a disk, so these figures omit the cost of durability**")
    if machine.python_built_with is not None and "PGO" not in machine.python_built_with:
        found.append(interpreter.ADVICE)
    return found + [
        f"{' '.join(filter(None, (system.name, system.version)))}: {system.settings}" for system in results.systems
    ]


def client_cost(results: Results) -> str:
    """Return a line with the load generator's peak CPU use for each system, or "" if there was no generator."""
    most: dict[str, float] = {}
    for figure in results.figures:
        most[figure.system] = max([most.get(figure.system, 0.0), *figure.client_cores])
    summary = ", ".join(f"{system} {cores:.2f}" for system, cores in most.items() if cores)
    return f"Peak cores used by the load generators: {summary}." if summary else ""


def file_name(title: str) -> str:
    """Convert `title` to a file name prefix."""
    return "".join(letter if letter.isalnum() else "-" for letter in title.lower()).strip("-")


def _table(table: Table, level: str) -> list[str]:
    head = ["", "", *table.systems]
    lines = [
        "",
        f"{level} {table.title}",
        "",
        "| " + " | ".join(head) + " |",
        "|---|---|" + "---:|" * len(table.systems),
    ]
    return lines + ["| " + " | ".join(row) + " |" for row in table.rows]
