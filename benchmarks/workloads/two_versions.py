"""The trials of `raftkv bench against`. Each runs all the given versions at once, and alternates between them."""

import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.paired import alternate
from raftkv_bench.polling import wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST, Node, Servers
from raftkv_bench.workloads import cpu_cost, throughput
from raftkv_bench.workloads.shared_dict import ask

TITLE: Final = "Two versions"
BURST_SECONDS: Final = 0.1

_MEMBER: Final = """
import sys, time, raftkv
directory, name, client, *members = sys.argv[1:]
cluster = dict(member.split("=") for member in members)
with raftkv.Node(directory, name=name, cluster=cluster, peer=cluster[name], client=client) as node:
    values, number = raftkv.ReplicatedDict(node, "bench", str), 0
    for request in sys.stdin:
        if request.strip() == "leads":
            print(int(node.client.execute("ROLE")[0] == b"master"), flush=True)
            continue
        began, first = time.perf_counter(), number
        while number == first or time.perf_counter() < began + float(request):
            values[f"key:{number % 1000}"] = "x" * 100
            number += 1
        print((number - first) / (time.perf_counter() - began), flush=True)
"""
"""An embedded node. Given a number of seconds, it writes for that long and at least once, and prints the rate."""


def requests(directory: Path, recorder: Recorder, *, versions: Sequence[type[Servers]], pairs: int) -> None:
    """Measure the throughput, latency and CPU time of SET and GET."""
    with _clusters(directory, versions) as clusters:
        for burst in (
            partial(throughput.by_clients, clients=(1,), seconds=BURST_SECONDS),
            partial(throughput.by_clients, clients=(64,), seconds=BURST_SECONDS),
            partial(throughput.pipelined, clients=64, pipeline=32, seconds=BURST_SECONDS),
            partial(cpu_cost.per_request, seconds=2 * BURST_SECONDS),
        ):
            alternate(burst, clusters, recorder, pairs)


def single_sets(directory: Path, recorder: Recorder, *, versions: Sequence[type[Servers]], pairs: int) -> None:
    """Measure the SETs of one client."""

    def burst(servers: Servers, recorder: Recorder) -> None:
        throughput.record_measured(recorder, "SET", servers.closed_loop(Load("SET", 1, BURST_SECONDS)), 1, "clients")

    with _clusters(directory, versions) as clusters:
        alternate(burst, clusters, recorder, pairs)


def dict_writes(directory: Path, recorder: Recorder, *, versions: Sequence[type[Raftkv]], pairs: int) -> None:
    """Measure `d[k] = v` on three embedded nodes, each in a process of its own."""

    def burst(members: list[subprocess.Popen[str]], recorder: Recorder) -> None:
        leader = wait_for("a leader", lambda: next((one for one in members if int(ask(one, "leads"))), None))
        for role, member in ("leader", leader), ("follower", members[members.index(leader) - 1]):
            recorder.figure(f"d[k] = v, {role}", float(ask(member, str(BURST_SECONDS / 2))), "/s")

    with ExitStack() as stack:
        clusters = {}
        for version in versions:
            servers = version(directory / version.name)
            clusters[version.name] = [
                stack.enter_context(_member(servers, one, servers.nodes)) for one in servers.nodes
            ]
            for member in clusters[version.name]:
                ask(member, str(2 * BURST_SECONDS))  # warm up
        alternate(burst, clusters, recorder, pairs)


def first_start(directory: Path, recorder: Recorder, *, versions: Sequence[type[Raftkv]], pairs: int) -> None:
    """Measure the time from starting a program that creates a one-node cluster until its first write returns."""

    def start_ms(version: type[Raftkv]) -> float:
        servers = version(directory / str(time.monotonic_ns()))
        began = time.perf_counter()
        with _member(servers, servers.nodes[0], servers.nodes[:1]) as member:
            ask(member, "0")
            return (time.perf_counter() - began) * 1e3

    def burst(version: type[Raftkv], recorder: Recorder) -> None:
        recorder.figure("time to the first write", start_ms(version), "ms")

    for version in versions:
        start_ms(version)  # compiles the modules if necessary
    alternate(burst, {version.name: version for version in versions}, recorder, pairs)


@contextmanager
def _clusters(directory: Path, versions: Sequence[type[Servers]]) -> Iterator[dict[str, Servers]]:
    with ExitStack() as stack:
        yield {version.name: stack.enter_context(version(directory / version.name)) for version in versions}


@contextmanager
def _member(servers: Raftkv, node: Node, members: Sequence[Node]) -> Iterator[subprocess.Popen[str]]:
    command = [servers.python, "-c", _MEMBER, str(node.directory), node.name, f"{HOST}:{node.client_port}"]
    command += [f"{one.name}={HOST}:{one.peer_port}" for one in members]
    node.directory.parent.mkdir(parents=True, exist_ok=True)
    pipe, environment = subprocess.PIPE, servers.environment()
    with (
        node.directory.with_suffix(".log").open("ab") as log,
        subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=log, text=True) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
