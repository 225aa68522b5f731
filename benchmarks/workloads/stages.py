"""What the leader's processor time goes to: which part of raftkv is at work, by samples that it takes of itself."""

from __future__ import annotations

import json
import signal
import statistics
from collections import Counter
from pathlib import Path
from typing import Final

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.profiler import OTHERS
from raftkv_bench.machine import processors_at_work
from raftkv_bench.polling import NotMeasured, wait_for
from raftkv_bench.results import Notebook
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node
from raftkv_bench.workloads.idle import usages

SECONDS: Final = 3.0
LOADS: Final = (
    Load("SET", 1, SECONDS),
    Load("SET", 64, SECONDS),
    Load("SET", 1_000, SECONDS),
    Load("SET", 64, SECONDS, pipeline=32),
    Load("GET", 1_000, SECONDS),
)
PARTS: Final = {
    "server/": "connections and turns",
    "codec/": "parsing and encoding",
    "router/": "order, sessions, deadlines",
    "raft/": "consensus",
    "kv/": "commands and digests",
    "storage/": "log and state",
    OTHERS: "other threads: compaction, fsyncs",
    "": "what joins them",
}
"""What a module belongs to, by the beginning of its path: the first that fits. What the kernel and libraries do for it counts for it."""


class _Sampled(Raftkv):
    def command(self, node: Node) -> list[str]:
        """`raftkv node`, which notes what is at work."""
        python, _, _, *arguments = super().command(node)
        return [python, "-m", "raftkv_bench.loads.profiler", str(_samples(node)), *arguments]


def of_the_leader(directory: Path, notebook: Notebook) -> None:
    """Microseconds of the leader for a request, by the part that is at work."""
    if not hasattr(signal, "SIGPROF"):
        raise NotMeasured("this system has no signal that counts processor time")
    with _Sampled(directory) as servers:
        leader = servers.wait_for_leader()
        for load in LOADS:
            asked = load.label
            notebook.say(asked)
            servers.fill(load.keys)
            _take_samples(servers, leader)
            answered, waited_s, all_before = servers.answered(leader), servers.waited_s(leader), usages(servers)
            with processors_at_work() as at_work:
                measured = servers.closed_loop(load)
            spans = dict(zip(servers.nodes, zip(all_before, usages(servers), strict=True), strict=True))
            before, after = spans.pop(leader)
            samples = _take_samples(servers, leader)
            requests = servers.answered(leader) - answered  # those of the warm-up too, as in what was used
            all_us, kernel_us = (
                1e6 * used / requests for used in (after.cpu_s - before.cpu_s, after.kernel_s - before.kernel_s)
            )
            for part in PARTS.values():
                notebook.figure(f"{asked}: {part}", samples[part] / max(samples.total(), 1) * all_us, "us")
            notebook.figure(f"{asked}: all", all_us, "us")
            notebook.figure(f"{asked}: of that, in the kernel", kernel_us, "us")
            if waited_s is not None and (later_s := servers.waited_s(leader)) is not None:
                notebook.figure(f"{asked}: its loop waits for a processor", 1e6 * (later_s - waited_s) / requests, "us")
            followers_s = sum(new.cpu_s - old.cpu_s for old, new in spans.values())
            notebook.figure(f"{asked}: the followers together", 1e6 * followers_s / requests, "us")
            notebook.figure(f"{asked}: the load generator", 1e6 * measured.client_cores / measured.per_second, "us")
            notebook.figure(f"{asked}: from one reply to the next", 1e6 / measured.per_second, "us")
            if at_work:
                notebook.figure(f"{asked}: at work on this machine", statistics.median(at_work), "processors")


def _samples(node: Node) -> Path:
    return node.directory.with_suffix(".samples")


def _take_samples(servers: Raftkv, node: Node) -> Counter[str]:
    """How long each part was at work since this was asked last."""
    path = _samples(node)
    path.unlink(missing_ok=True)
    servers.signal(node, signal.SIGUSR2)
    wait_for("the samples", path.exists)
    parts: Counter[str] = Counter()
    for module, count in json.loads(path.read_text()).items():
        parts[next(part for begin, part in PARTS.items() if module.startswith(begin))] += count
    return parts
