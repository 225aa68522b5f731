"""The leader's CPU time per request, broken down by component with a sampling profiler.

The leader samples itself after each millisecond of CPU time. Time in libraries and the kernel counts toward the calling
component. Busy cores are the median over 0.2 s intervals and include all processes.
"""

import json
import signal
import statistics
from collections import Counter
from pathlib import Path
from typing import Final

import raftkv
from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.profiler import OTHERS
from raftkv_bench.machine import busy_cores
from raftkv_bench.polling import BenchmarkFailed, NotMeasured, wait_for
from raftkv_bench.results import Recorder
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
    "server/": "connections and event loop",
    "codec/": "parsing and encoding",
    "node/router/": "routing, sessions, deadlines",
    "raft/": "consensus",
    "kv/": "commands and digests",
    "storage/": "log and state",
    OTHERS: "other threads: compaction, fsyncs",
    "": "replica and other code",
}
"""Maps module path prefixes within `raftkv` to components; the first match wins. Time in libraries and the kernel
counts toward the calling module."""


class _ProfiledRaftkv(Raftkv):
    def command(self, node: Node) -> list[str]:
        """Return a command that runs `raftkv node` under the profiler."""
        python, _, _, *arguments = super().command(node)
        return [python, "-m", "raftkv_bench.loads.profiler", str(_samples(node)), *arguments]


def profile_leader(directory: Path, recorder: Recorder) -> None:
    """Measure the leader's CPU time per request, in microseconds, by component."""
    if not hasattr(signal, "SIGPROF"):
        raise NotMeasured("this system has no SIGPROF")
    check_prefixes()
    with _ProfiledRaftkv(directory) as servers:
        leader = servers.wait_for_leader()
        for load in LOADS:
            label = load.label
            recorder.set_status(label)
            servers.fill(load.keys)
            _take_samples(servers, leader)
            answered, waited_s, all_before = servers.answered(leader), servers.waited_s(leader), usages(servers)
            with busy_cores() as busy:
                measured = servers.closed_loop(load)
            spans = dict(zip(servers.nodes, zip(all_before, usages(servers), strict=True), strict=True))
            before, after = spans.pop(leader)
            samples = _take_samples(servers, leader)
            requests = servers.answered(leader) - answered  # includes the warm-up, as the CPU time does
            all_us, kernel_us = (
                1e6 * used / requests for used in (after.cpu_s - before.cpu_s, after.kernel_s - before.kernel_s)
            )
            for part in PARTS.values():
                recorder.figure(f"{label}: {part}", samples[part] / max(samples.total(), 1) * all_us, "us")
            recorder.figure(f"{label}: leader total", all_us, "us")
            recorder.figure(f"{label}: leader, kernel only", kernel_us, "us")
            if waited_s is not None and (later_s := servers.waited_s(leader)) is not None:
                recorder.figure(f"{label}: event loop waiting for a CPU", 1e6 * (later_s - waited_s) / requests, "us")
            followers_s = sum(new.cpu_s - old.cpu_s for old, new in spans.values())
            recorder.figure(f"{label}: both followers", 1e6 * followers_s / requests, "us")
            recorder.figure(f"{label}: load generator", 1e6 * measured.client_cores / measured.per_second, "us")
            recorder.figure(f"{label}: time between replies", 1e6 / measured.per_second, "us")
            if busy:
                recorder.figure(f"{label}: busy cores on the machine", statistics.median(busy), "cores")


def check_prefixes() -> None:
    """Check that each path prefix in `PARTS` is a package of raftkv.

    Raises:
        BenchmarkFailed: A package has moved, so its time would silently count toward another component.
    """
    root = Path(raftkv.__file__).parent
    stale = [prefix for prefix in PARTS if prefix != OTHERS and not (root / prefix / "__init__.py").is_file()]
    if stale:
        raise BenchmarkFailed(f"raftkv has no package {', '.join(stale)}; update PARTS in {__name__}")


def _samples(node: Node) -> Path:
    return node.directory.with_suffix(".samples")


def _take_samples(servers: Raftkv, node: Node) -> Counter[str]:
    """Return each component's CPU time in nanoseconds since the previous call."""
    path = _samples(node)
    path.unlink(missing_ok=True)
    servers.signal(node, signal.SIGUSR2)
    wait_for("the samples", path.exists)
    parts: Counter[str] = Counter()
    for module, count in json.loads(path.read_text()).items():
        parts[next(part for prefix, part in PARTS.items() if module.startswith(prefix))] += count
    return parts
