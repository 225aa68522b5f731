"""`python -m tests.release.costs`: fails if a basic operation costs over 1.1 of the last release's CPU time.

The time is that of three nodes, their Lua process and one client. Four things keep it steady: both versions share an
interpreter and its libraries, everything runs on one core, one sequential client always causes the same batches, and
the versions alternate in bursts of a few milliseconds. Rounds with new clusters are added until the verdict is clear.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click

import raftkv
from raftkv_bench.paired import interval
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads.shared_dict import ask
from tests.compat.release import COMMITS, HistoryMissing, Release
from tests.release import cost_client

LIMIT = 1.1
PAIRS = 30
MIN_ROUNDS = 4
MAX_ROUNDS = 16


@contextmanager
def running(tree):
    """Start a cluster and a client from `tree`. Yield a function that runs one burst and returns its CPU time."""

    class Version(Raftkv):
        def environment(self):
            return super().environment() | {"PYTHONPATH": str(tree)}

    def burst(workload):
        before = sum(servers.cpu_with_children_s().values())
        client_s = float(ask(client, workload))
        return client_s + sum(servers.cpu_with_children_s().values()) - before

    with tempfile.TemporaryDirectory() as directory, Version(Path(directory)) as servers:
        command = [sys.executable, cost_client.__file__, str(servers.wait_for_leader().client_port)]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, env=servers.environment(), stdin=pipe, stdout=pipe, text=True) as client:
            for workload in [*cost_client.BURSTS] * 3:  # warm up
                burst(workload)
            yield burst


def measure_round(trees, pairs=PAIRS):
    """Return the CPU time by workload and tree."""
    used = {workload: dict.fromkeys(trees, 0.0) for workload in cost_client.BURSTS}
    with ExitStack() as stack:
        versions = [(tree, stack.enter_context(running(tree))) for tree in trees]
        for workload in used:
            for _ in range(pairs):
                for tree, burst in versions:
                    used[workload][tree] += burst(workload)
                versions.reverse()
    return used


def verdict(estimate):
    if estimate.high <= LIMIT:
        return "passed"
    return "TOO SLOW" if estimate.low > LIMIT else "UNCLEAR"


def compare(old, new, measure=measure_round):
    """Return the estimate of `new / old` for each workload."""
    rounds = []
    while True:
        rounds.append(measure([old, new] if len(rounds) % 2 else [new, old]))
        ratios = (f"{workload} {used[new] / used[old]:.2f}" for workload, used in rounds[-1].items())
        click.echo(f"round {len(rounds)}: {', '.join(ratios)}")
        if len(rounds) < MIN_ROUNDS:
            continue
        estimates = {
            workload: interval([one[workload][old] for one in rounds], [one[workload][new] for one in rounds])
            for workload in rounds[0]
        }
        verdicts = set(map(verdict, estimates.values()))
        if "TOO SLOW" in verdicts or verdicts == {"passed"} or len(rounds) == MAX_ROUNDS:
            return estimates


def report(estimates):
    """Print the estimates, and return the exit code. An unclear result is no pass."""
    for workload, one in estimates.items():
        click.echo(f"{workload:14} {one.ratio:.3f} ({one.low:.3f} to {one.high:.3f})  {verdict(one)}")
    return int(any(verdict(one) != "passed" for one in estimates.values()))


def main():
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})
    with tempfile.TemporaryDirectory() as directory:
        try:
            release = Release(directory, [*COMMITS][-1])
        except HistoryMissing as error:
            sys.exit(str(error))
        click.echo(f"CPU time relative to {release.name}, with its 95% confidence interval; the limit is {LIMIT}")
        return report(compare(release.tree, Path(raftkv.__file__).parents[1]))


if __name__ == "__main__":
    sys.exit(main())
