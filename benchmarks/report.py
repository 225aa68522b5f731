"""A run as a Markdown page: what was measured where, the tables, the plots, and what is missing."""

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
    """The page. `plots` lie beside it."""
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
            "## What the load generators used",
            "",
            "Processors, on average. etcd's tools use all that there are, others one.",
        ]
        for table in clients:
            lines += _table(table, "###")
    for title, found in (("Not measured", results.skipped), ("Failed", results.failed)):
        if found:
            lines += ["", f"## {title}", "", *(f"- {line}" for line in found)]
    return "\n".join(lines) + "\n"


def facts(results: Results) -> list[str]:
    """Where and how it was measured, a line each."""
    machine = results.machine
    python = interpreter.named(machine.python, machine.python_built_with)
    found = [
        f"{machine.processor}, {machine.cores} cores, {machine.memory_gb:g} GiB; {machine.system}; {python}",
        f"servers and load generators share this machine; the run took {results.seconds / 60:.1f} minutes",
    ]
    if results.fsync_ms:
        low, median, high = min(results.fsync_ms), statistics.median(results.fsync_ms), max(results.fsync_ms)
        found.append(f"4 KiB are on disk after {median:.2f} ms ({low:.2f} to {high:.2f} during the run)")
        if median < NO_DISK_MS:
            found.append(
                f"**that is no disk: {machine.directory} keeps nothing, so no figure here says what durable writes cost**"
            )
    if machine.python_built_with is not None and "PGO" not in machine.python_built_with:
        found.append(interpreter.ADVICE)
    return found + [
        f"{' '.join(filter(None, (system.name, system.version)))}: {system.settings}" for system in results.systems
    ]


def client_cost(results: Results) -> str:
    """What the load generators used at most, for each system; nothing when there were none."""
    most: dict[str, float] = {}
    for figure in results.figures:
        most[figure.system] = max([most.get(figure.system, 0.0), *figure.client_cores])
    told = ", ".join(f"{system} {cores:.2f}" for system, cores in most.items() if cores)
    return f"Processors that the load generators used at most: {told}." if told else ""


def file_name(title: str) -> str:
    """`title` as the beginning of the name of a file."""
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
