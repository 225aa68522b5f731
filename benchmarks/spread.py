"""Show how the Python client spreads reads when a node dies and restarts.

Usage: `python -m raftkv_bench.spread [--policy NAME] [--json] [--plot FILE]`.

The client reads from three local nodes at a steady rate, well below their capacity. One follower is killed with SIGKILL
and later restarted. Throughout, each node is polled for the number of reads it has served.
"""

import argparse
import json
import re
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path

from raftkv import connect
from raftkv.client import Client
from raftkv.errors import RaftkvError
from raftkv_bench.plot_backend import pyplot, save
from raftkv_bench.resp import ask
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST, Node, in_new_directory

READERS = 4
READ_INTERVAL_S = 0.02
"""Interval between one reader's requests. A delayed reader catches up."""
STEP_S = 0.25
KILL_S = 5.0
START_S = 10.0
END_S = 25.0


def main() -> None:
    """Run the measurement, print each node's read rate, and plot it if requested."""
    parser = argparse.ArgumentParser(
        prog="raftkv_bench.spread", description="Show how reads are spread when a node dies and restarts."
    )
    parser.add_argument("--policy", default="round-robin", help="the client's policy for spreading reads")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    parser.add_argument("--plot", type=Path, help="plot each node's read rate to this file (SVG or PNG)")
    arguments = parser.parse_args()
    results = in_new_directory(lambda directory: measure(directory, arguments.policy))
    if arguments.plot is not None:
        draw(results, arguments.plot)
    if arguments.json:
        print(json.dumps(asdict(results), indent=2))
        return
    print(f"reads/s per node with {results.policy}; {results.killed} is killed after {KILL_S:g} s\n")
    phases = (("before", 0.0, KILL_S), ("while it is down", KILL_S, START_S), ("in the last 5 s", END_S - 5, END_S))
    for name, begin_s, end_s in phases:
        rates = "  ".join(f"{node} {results.rate(node, begin_s, end_s):4.0f}" for node in results.served)
        print(f"{name:18} {rates}")
    print(
        f"\n{results.answered:,} reads succeeded, {results.failed} failed; the slowest took {results.slowest_ms:.0f} ms"
    )


@dataclass
class Results:
    """The results of one run. `served` has each node's read count in the intervals that end at `times_s`."""

    policy: str
    killed: str
    times_s: list[float] = field(default_factory=list)
    served: dict[str, list[int]] = field(default_factory=dict)
    answered: int = 0
    failed: int = 0
    slowest_ms: float = 0.0

    def rate(self, node: str, begin_s: float, end_s: float) -> float:
        """Return the reads per second that `node` served between `begin_s` and `end_s`."""
        found = [
            count for when_s, count in zip(self.times_s, self.served[node], strict=True) if begin_s < when_s <= end_s
        ]
        return sum(found) / (end_s - begin_s)


def measure(directory: Path, policy: str) -> Results:
    """Run the measurement on a cluster that stores its data in `directory`."""
    with Raftkv(directory) as cluster:
        leader = cluster.wait_for_leader()
        victim = next(node for node in cluster.nodes if node != leader)
        results = Results(policy, victim.name, served={node.name: [] for node in cluster.nodes})
        url = "raftkv://" + ",".join(f"{HOST}:{node.client_port}" for node in cluster.nodes)
        with connect(url) as client:
            client.set("key", b"x" * 100)
            with reading(client.spreading(policy), results):
                watch(cluster, victim, results)
        return results


def watch(cluster: Raftkv, victim: Node, results: Results) -> None:
    """Sample the read counts every `STEP_S`, and kill and restart `victim` on schedule."""
    began = time.perf_counter()
    counts = {node.name: reads_of(node) or 0 for node in cluster.nodes}
    todo = [(KILL_S, cluster.kill), (START_S, cluster.start)]
    for step in range(1, int(END_S / STEP_S) + 1):
        time.sleep(max(0.0, began + step * STEP_S - time.perf_counter()))
        results.times_s.append(step * STEP_S)
        for node in cluster.nodes:
            count = reads_of(node)
            served = results.served[node.name]
            served.append(0 if count is None else count - counts[node.name])
            counts[node.name] = count or 0
        if todo and step * STEP_S >= todo[0][0]:
            todo.pop(0)[1](victim)


def reads_of(node: Node) -> int | None:
    """Return the number of GETs that `node` has served since it started, or None if it is down."""
    answer = ask(node.client_port, b"INFO", b"commandstats", timeout_s=1.0)
    found = re.search(rb"cmdstat_get:calls=(\d+)", answer or b"")
    return int(found[1]) if found else 0 if answer is not None else None


@contextmanager
def reading(client: Client[bytes], results: Results) -> Iterator[None]:
    """Read continuously in background threads while the context is open."""
    stop = threading.Event()
    lock = threading.Lock()

    def read() -> None:
        due = time.perf_counter()
        while not stop.wait(max(0.0, due - time.perf_counter())):
            due += READ_INTERVAL_S
            began = time.perf_counter()
            try:
                client.get("key")
                failed = 0
            except RaftkvError:
                failed = 1
            with lock:
                results.answered += 1 - failed
                results.failed += failed
                results.slowest_ms = max(results.slowest_ms, (time.perf_counter() - began) * 1000)

    threads = [threading.Thread(target=read) for _ in range(READERS)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def draw(results: Results, path: Path) -> None:
    """Plot each node's reads per second as stacked bands."""

    def rates(counts: Sequence[int]) -> list[float]:
        return [count / STEP_S for count in (*counts, counts[-1])]

    figure, axes = pyplot().subplots(figsize=(8, 3.6), layout="constrained")
    bands = [rates(counts) for counts in results.served.values()]
    colours = ("#2b6cb0", "#dd6b20", "#718096")
    axes.stackplot([0.0, *results.times_s], bands, labels=results.served, colors=colours, step="post", linewidth=0)
    top = max(map(sum, zip(*bands, strict=True))) * 1.18
    for when_s, what in ((KILL_S, "killed"), (START_S, "restarted")):
        axes.axvline(when_s, color="black", linewidth=0.8, linestyle=":")
        axes.text(when_s + 0.15, top * 0.93, f"{results.killed} is {what}", fontsize=9)
    axes.set_xlim(0, END_S)
    axes.set_ylim(0, top)
    axes.set_xlabel("seconds")
    axes.set_ylabel("reads per second")
    axes.spines[["top", "right"]].set_visible(False)
    handles, names = axes.get_legend_handles_labels()
    figure.legend(handles[::-1], names[::-1], frameon=False, loc="outside right center")
    save(figure, path)


if __name__ == "__main__":
    main()
