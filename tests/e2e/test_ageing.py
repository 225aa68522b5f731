"""With constant live data, everything that a node keeps levels off, however long it runs.

Each test compares the second quarter of a run with the last. Something that grows with uptime doubles between the two.
"""

import json
import os
import re
import signal
from collections import Counter
from contextlib import suppress
from pathlib import Path
from statistics import median

import pytest

from raftkv_bench.workloads import ageing

pytestmark = pytest.mark.timeout(900)


class ScaledNode(ageing.FastAgeing):
    """One process of scaled_node.py. Its history is limited by size, which does not depend on this machine's speed."""

    count = 1
    options = ("--compact-entries", "20", "--history-bytes", str(1 << 20))

    def command(self, node):
        python, _, _, *arguments = super().command(node)
        return [python, str(Path(__file__).with_name("scaled_node.py")), f"{node.directory}.json", *arguments]

    def sizes(self):
        """Return the node's own report, its memory, and the bytes of each kind of file."""
        [node] = self.nodes
        report = node.directory.with_suffix(".json")
        self.signal(node, signal.SIGUSR2)
        self.wait_for("the report", report.exists)
        found = Counter(json.loads(report.read_text()), memory=self.anonymous_bytes(node))
        report.unlink()
        for directory, _, names in os.walk(node.directory):
            for path in (Path(directory, name) for name in names):
                top = path.relative_to(node.directory).parts[0]
                kind = re.sub(r"[-\d]", "", path.name if top == "state" else top)
                with suppress(FileNotFoundError):
                    found[f"bytes: {kind}"] += path.stat().st_size
        return found


def age(directory, step, steps):
    """Call `step` with a node's port and each number. Return samples of the second and of the last quarter."""
    quarters = [[], [], [], []]
    with ScaledNode(directory) as servers:
        for number in range(steps):
            step(servers.nodes[0].client_port, number)
            if (quarter := 4 * number // steps) % 2 and number % (steps // 50) == 0:
                quarters[quarter].append(servers.sizes())
    return quarters[1], quarters[3]


def lowest(samples, name):
    """Return what remains of a size when caches and backlogs are at their smallest."""
    return min(sample[name] for sample in samples)


def allocations(samples):
    """Return the median, because a single sample may have 2,000 fewer than its neighbours."""
    return median(sample["allocations"] for sample in samples)


@pytest.mark.parametrize(
    "days", [pytest.param(120, marks=pytest.mark.long), pytest.param(365, marks=pytest.mark.exhaustive)]
)
def test_a_node_levels_off_under_churn(tmp_path, days):
    """That holds for its rows, its memory, each kind of file, and the work of a checkpoint and of a restart."""
    young, old = age(tmp_path, lambda port, day: ageing.run_day(port, day, 20), days)
    assert lowest(old, "rows") < lowest(young, "rows") + 50
    assert allocations(old) < allocations(young) + 2_000
    for name in set().union(*old):
        if "LOG" in name:  # RocksDB's diagnostic log, whose bound of 1 MiB for each of two files is not scaled
            assert lowest(old, name) < 1.1 * (1 << 20)
        elif name == "bytes: history":  # it gains a time stamp once, after some seconds
            assert lowest(old, name) < 100
        else:  # most sizes rise and fall, but steady growth would give a factor of 1.5 here
            assert lowest(old, name) <= 1.25 * max(sample[name] for sample in young), name


@pytest.mark.long
def test_failing_scripts_and_abandoned_reads_leak_nothing(tmp_path):
    """They only fill the log and caches, which have bounds. A leak would keep at least one object for each."""
    steps = 3_000  # the caches still take about 700 objects between the two quarters
    young, old = age(tmp_path, ageing.fail_and_abandon, steps)
    assert lowest(old, "rows") <= max(sample["rows"] for sample in young)
    assert allocations(old) < allocations(young) + steps // 2
