"""Measure the latency of each write and read guarantee, and the writes lost when the leader is killed.

Usage: `python -m raftkv_bench.guarantees [--json] [--plot FILE]`.

One client sends sequential requests to the leader and to a follower of a local three-node cluster. Then the leader is
killed repeatedly with SIGKILL under load, and every write that it acknowledged is looked up on its successor.
"""

import argparse
import json
import os
import platform
import statistics
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from itertools import count
from pathlib import Path

from raftkv_bench.machine import fsync_ms
from raftkv_bench.plot_backend import pyplot, save
from raftkv_bench.polling import BenchmarkFailed, wait_for
from raftkv_bench.resp import Connection, ask, encode
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node, in_new_directory

SECONDS = 3.0
WRITERS = 32
KILLS = 10
VALUE = b"x" * 100
ACKS = ("leader", "quorum", "all")
READS = ("local", "session 0", "bounded 1000", "lease", "linearizable")


def main() -> None:
    """Run the measurement, print the results, and plot them if requested."""
    parser = argparse.ArgumentParser(
        prog="raftkv_bench.guarantees", description="Measure the cost of each write and read guarantee."
    )
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    parser.add_argument("--plot", type=Path, help="plot the latencies to this file (SVG or PNG)")
    arguments = parser.parse_args()
    results = in_new_directory(measure)
    if arguments.plot is not None:
        draw(results, arguments.plot)
    if arguments.json:
        print(json.dumps(asdict(results), indent=2))
        return
    print(
        f"{platform.system()} {platform.machine()}, {os.cpu_count()} CPUs; sequential requests for {SECONDS:g} s each"
    )
    print(f"Median fsync latency: {results.fsync_ms:.2f} ms.\n")
    print("| | at the leader: p50, p99 | at another node: p50, p99 |\n|---|---|---|")
    for name, places in results.latency_ms.items():
        cells = " | ".join(f"{place['p50']:.2f} ms, {place['p99']:.2f} ms" for place in places.values())
        print(f"| {name} | {cells} |")
    print(f"\n| acknowledged by | writes lost in {KILLS} leader kills | writes acknowledged |\n|---|---|---|")
    for name, row in results.lost.items():
        print(f"| {name} | {row['lost']:,} | {row['acknowledged']:,} |")


@dataclass(frozen=True)
class Results:
    """The results of one run.

    Attributes:
        fsync_ms: Median fsync latency of the disk.
        latency_ms: p50 and p99 latency, by request and by the node that received it.
        lost: Numbers of lost and acknowledged writes, by acknowledgement level.
    """

    fsync_ms: float
    latency_ms: dict[str, dict[str, dict[str, float]]]
    lost: dict[str, dict[str, int]]


def measure(directory: Path) -> Results:
    """Measure all latencies and losses on one cluster that stores its data in `directory`."""
    with Raftkv(directory) as cluster:
        leader = cluster.wait_for_leader()
        enable_leases(cluster, leader)
        other = next(node for node in cluster.nodes if node != leader)
        places = {"leader": leader, "another node": other}
        latencies: dict[str, dict[str, dict[str, float]]] = {
            "PING": {place: latency(node, "RAFTKV.READ local", (b"PING",)) for place, node in places.items()}
        }
        for ack in ACKS:
            latencies[f"SET, ack {ack}"] = {
                place: latency(node, f"RAFTKV.ACK {ack}", (b"SET", b"key", VALUE)) for place, node in places.items()
            }
        for level in READS:
            latencies[f"GET, {level}"] = {
                place: latency(node, f"RAFTKV.READ {level}", (b"GET", b"key")) for place, node in places.items()
            }
        return Results(fsync_ms(directory), latencies, {ack: losses(cluster, ack) for ack in ACKS})


def enable_leases(cluster: Raftkv, leader: Node) -> None:
    """Enable leader leases. Without them a `lease` read costs as much as a `linearizable` one."""
    status = cluster.status(leader) or {}
    answer = ask(leader.client_port, b"RAFTKV.CHANGE", str(status.get("configuration")).encode(), b"leases", b"on")
    if answer is None or not answer.startswith(b":"):
        raise BenchmarkFailed(f"could not enable leases: {answer!r}")


def latency(node: Node, setting: str, request: Sequence[bytes]) -> dict[str, float]:
    """Return the p50 and p99 latency of `request` in ms, on a connection configured by the command `setting`."""
    data, command = encode(*request), request[:1]
    taken = []
    with Connection(node.client_port, timeout_s=30) as connection:
        connection.call(*setting.encode().split())
        end = time.perf_counter() + SECONDS
        while (began := time.perf_counter()) < end:
            connection.socket.sendall(data)
            connection.receive(command)
            taken.append((time.perf_counter() - began) * 1000)
    cuts = statistics.quantiles(taken, n=100)
    return {"p50": cuts[49], "p99": cuts[98]}


def losses(cluster: Raftkv, ack: str) -> dict[str, int]:
    """Kill the leader under load `KILLS` times, and count the acknowledged writes that its successors lack."""
    acknowledged = lost = 0
    for kill in range(KILLS):
        leader = cluster.wait_for_leader()
        keys: list[bytes] = []
        writers = [
            threading.Thread(
                target=write_until_failure, args=(leader, ack, b"%s:%d:%d:" % (ack.encode(), kill, number), keys)
            )
            for number in range(WRITERS)
        ]
        for writer in writers:
            writer.start()
        wait_for("writes to be acknowledged", lambda keys=keys: len(keys) > 1_000)  # type: ignore[misc]
        cluster.kill(leader)
        for writer in writers:
            writer.join()
        successor = cluster.wait_for_leader(but_not=leader)
        acknowledged += len(keys)
        lost += sum(find_missing(successor, keys))
        cluster.start(leader)
        cluster.wait_until_caught_up(leader)
    return {"lost": lost, "acknowledged": acknowledged}


def write_until_failure(node: Node, ack: str, prefix: bytes, keys: list[bytes]) -> None:
    """Write unique keys to `node` until a write fails, and append the acknowledged ones to `keys`."""
    with suppress(OSError, BenchmarkFailed), Connection(node.client_port, timeout_s=30) as connection:
        connection.call(b"RAFTKV.ACK", ack.encode())
        for number in count():
            connection.call(b"SET", key := prefix + b"%d" % number, VALUE)
            keys.append(key)


def find_missing(node: Node, keys: Sequence[bytes]) -> list[bool]:
    """Return, for each of `keys`, whether it is missing on `node`.

    Raises:
        BenchmarkFailed: The node replied with an error. A write that cannot be checked must not count as kept.
    """
    with Connection(node.client_port) as connection:
        return [found == 0 for found in connection.pipeline([(b"EXISTS", key) for key in keys])]


def draw(results: Results, path: Path) -> None:
    """Plot the latencies as a bar chart with one group per guarantee."""
    rows = results.latency_ms
    figure, axes = pyplot().subplots(figsize=(8, 4.2), layout="constrained")
    for offset, (place, colour) in enumerate((("leader", "#2b6cb0"), ("another node", "#dd6b20"))):
        heights = [row[place]["p50"] for row in rows.values()]
        tops = [row[place]["p99"] for row in rows.values()]
        places = [number + (offset - 0.5) * 0.38 for number in range(len(rows))]
        axes.barh(
            places, heights, height=0.36, color=colour, label=f"sent to {'the ' if place == 'leader' else ''}{place}"
        )
        axes.hlines(places, heights, tops, colors=colour, linewidth=1.2)
        axes.plot(tops, places, "|", color=colour, markersize=6)
    axes.set_yticks(range(len(rows)), list(rows))
    axes.invert_yaxis()
    axes.set_xscale("log")
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlabel("latency in ms (bar: median, whisker: p99)")
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="lower right")
    save(figure, path)


if __name__ == "__main__":
    main()
