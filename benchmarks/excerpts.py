"""Print the documents' tables from a run: `python -m raftkv_bench.excerpts RESULTS.json`.

Each cell is the median of a figure. A figure that the run lacks leaves its cell empty.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import click

from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Results, read
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.raftkv import PythonClientRaftkv, TlsRaftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.tables import REFERENCE, marks, number
from raftkv_bench.targets import target_tables
from raftkv_bench.workloads import isolation, job_queues, mixed, overload, shared_connection, stages

_OUTAGE: Final = "write outage, median"
_HEADLINES: Final = (
    ("SET/s, 1 client", "SET and GET", "SET, 1 client", REFERENCE),
    ("SET/s, 64 clients", "SET and GET", "SET, 64 clients", REFERENCE),
    ("SET/s, 64 clients, pipelines of 32", "Pipelined", "SET, 64 clients x 32", REFERENCE),
    ("SET/s of 1 MiB, 8 clients", "Value size", "SET, 8 clients, 1,048,576 bytes", REFERENCE),
    ("linearizable GET/s, 64 clients", "SET and GET", "GET, 64 clients", REFERENCE),
    ("linearizable GET/s, 1,000 clients", "SET and GET", "GET, 1,000 clients", REFERENCE),
    ("linearizable GET/s, 64 clients, pipelines of 32", "Pipelined", "GET, 64 clients x 32", REFERENCE),
    ("requests/s with TTLs, hashes and sorted sets, 64 clients", mixed.TITLE, "requests, 64 clients", REFERENCE),
    (
        "requests/s on one shared connection, 50 handlers",
        shared_connection.COSTS,
        f"{shared_connection.CACHE.name}, leader",
        REFERENCE,
    ),
    (
        "BullMQ jobs/s, one worker with concurrency 50",
        f"{job_queues.TITLE}: {job_queues.CONCURRENT_BULLMQ.name}",
        f"{job_queues.CONCURRENT_BULLMQ.name}, leader, 20,000 jobs",
        REFERENCE,
    ),
    ("CPU time of all servers per SET, 64 clients", "CPU time per request", "CPU time of all servers, SET", REFERENCE),
    ("write outage, leader killed (median)", "Leader killed", _OUTAGE, REFERENCE),
    ("write outage, leader frozen (median)", "Leader frozen", _OUTAGE, REFERENCE),
    ("the same, for the Python client at the leader", "Leader frozen", _OUTAGE, PythonClientRaftkv.name),
    ("restart with 1 million keys", "Growth", "restart, 1,000,000 keys", REFERENCE),
    ("peak memory with 1 million keys", "Growth", "peak server memory, 1,000,000 keys", REFERENCE),
)
"""The text, scenario, label and raftkv variant of each row of the main table."""
_SHOWN_UNITS: Final = {"/s": "", "us": " µs"}

_Rows = Iterator[Sequence[str]]


class _Excerpts:
    """The tables of one run. The first row of each is its header."""

    def __init__(self, results: Results) -> None:
        self._results = results
        self._figures = {(one.scenario, one.label, one.system): one for one in results.figures}

    def _cell(self, scenario: str, label: str, system: str = REFERENCE) -> str:
        figure = self._figures.get((scenario, label, system))
        return (
            ""
            if figure is None
            else number(figure.median) + _SHOWN_UNITS.get(figure.unit, f" {figure.unit}") + marks(figure)
        )

    def headlines(self) -> _Rows:
        yield "", "raftkv, 3 nodes", "etcd, 3 nodes", "Redis, 1 node, `appendfsync always`"
        for text, scenario, label, system in _HEADLINES:
            others = (self._cell(scenario, label, other.name) if system == REFERENCE else "" for other in (Etcd, Redis))
            if own := self._cell(scenario, label, system):
                yield text, own, *others

    def tls(self) -> _Rows:
        yield "requests/s", "plain", "TLS"
        for label in ("SET, 1 client", "SET, 64 clients", "GET, 1 client", "GET, 64 clients"):
            yield label, self._cell("TLS", label), self._cell("TLS", label, TlsRaftkv.name)

    def missed_targets(self) -> _Rows:
        yield "missed target", "target", "raftkv", "baseline"
        for table in target_tables(self._results):
            for what, unit, bound, value, verdict, baseline in table.rows:
                if verdict.startswith("MISSED"):
                    yield what, f"{bound} {unit}", value, baseline

    def profile(self) -> _Rows:
        yield "", *(load.label for load in stages.LOADS)
        for part in ("leader total", "connections and event loop", "both followers"):
            yield part, *(self._cell("Leader CPU profile", f"{load.label}: {part}") for load in stages.LOADS)

    def neighbours(self) -> _Rows:
        yield "neighbour", "p50", "p99", "control p50", "control p99", "peak node memory"
        columns = (": p50", ": p99", ", control: p50", ", control: p99", ": peak node memory")
        for name in ("no neighbour", f"stopped follower lagging by {isolation.MISSED_MB} MB", *isolation.NEIGHBOURS):
            yield name, *(self._cell(isolation.TITLE, name + column) for column in columns)

    def overload(self) -> _Rows:
        yield "request", "offered load", "completed/s", "completed: p50", "p99", "ordinary p99", "peak node memory"
        columns = ("completed", "completed, p50", "completed, p99", "ordinary clients, p99", "peak node memory")
        for name in overload.REQUESTS:
            for times in overload.TIMES:
                labels = (f"{name}, {times:g} times capacity: {column}" for column in columns)
                yield name, f"{times:g}x", *(self._cell(overload.TITLE, label) for label in labels)

    def job_queues(self) -> _Rows:
        yield "jobs per second", "backlog", "at the leader", "at a follower", "Redis", "CPU time per job", "on Redis"
        rates = [one for one in self._results.figures if one.system == REFERENCE and one.name.endswith(", leader")]
        for rate in sorted(rates, key=lambda one: one.name):
            name, backlog = rate.name.removesuffix(", leader"), f"{rate.at:,.0f}"
            cpu_time = f"{rate.name}: CPU time of all servers, {backlog} jobs"
            cell = partial(self._cell, rate.scenario)
            per_second = cell(rate.label), cell(f"{name}, follower, {backlog} jobs"), cell(rate.label, Redis.name)
            yield name, backlog, *per_second, cell(cpu_time), cell(cpu_time, Redis.name)


def _markdown(rows: Iterable[Sequence[str]]) -> str:
    header, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join((header, "|---|" + "---:|" * (header.count("|") - 2), *body))


def excerpts(results: Results) -> list[str]:
    """Return the tables in Markdown. A quick run has only the headline table, and one of job queues also theirs."""
    run = _Excerpts(results)
    if results.suite == "quick":
        return [_markdown(run.headlines())]
    if {one.scenario.partition(":")[0] for one in results.figures} == {job_queues.TITLE}:
        return [_markdown(run.headlines()), _markdown(run.job_queues())]
    parts = (run.headlines, run.tls, run.missed_targets, run.profile, run.neighbours, run.overload)
    return [_markdown(part()) for part in parts]


@click.command()
@click.argument("results", type=click.Path(dir_okay=False, exists=True, path_type=Path))
def main(results: Path) -> None:
    """Print the tables of the documents from RESULTS, the results.json of `raftkv bench quick` or `full`."""
    try:
        click.echo("\n\n".join(excerpts(read(results))))
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from error


if __name__ == "__main__":
    main()
