"""Records what release 1.0.0 did, and also the additions of version 9 and a cluster that was held at version 8."""

import sys
from pathlib import Path

from tests.compat import task_conditions
from tests.compat.nodes import NodeProcess, wait_until
from tests.compat.old.directories import record
from tests.compat.old.v2.record_directories import used_node
from tests.compat.old.v4 import record_directories as v4
from tests.compat.old.v7.record_directories import CONTINUOUS_WRITERS, VERSION_7_WRITERS
from tests.compat.old.v8.record_directories import take_over


def task_conditions_in_log(directory, *options):
    """A stored setting and the tasks of version 9, in a log that was never compacted."""
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        wait_until("version 9", lambda: node.status()["machine_version"] >= 9)
        v4.run("config", "set", "backup_keep", 48, "--cluster", f"{node.name}={node.peer}")
        task_conditions.write(node.client)
        for _ in range(30):
            node.call("INCR tail")
        contents = {"replies": task_conditions.read(node.client), "backup_keep": 48}
    node.log_path.unlink()
    return contents


def task_conditions_in_snapshot(directory):
    """The same in a snapshot."""
    return task_conditions_in_log(directory, "--compact-entries", "10")


def held_at_version_8(directory):
    """Every feature of version 2, in a node that never rose to version 9."""
    with used_node(directory, "--max-machine-version", 8) as (node, contents):
        assert node.status()["machine_version"] == 8
        return contents


def split_cluster(directory):
    return v4.split_cluster(directory, "--initial-cluster-state", "existing")


WRITERS = (
    task_conditions_in_log, task_conditions_in_snapshot, split_cluster, take_over, *CONTINUOUS_WRITERS,
    *(write for write in VERSION_7_WRITERS if write is not v4.split_cluster),
)  # fmt: skip

if __name__ == "__main__":
    record(Path(sys.argv[1]), (held_at_version_8, *WRITERS))
