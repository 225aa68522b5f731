"""Records what release 2.0.0 did, and also the additions of version 10 and a cluster that was held at version 9."""

import sys
from pathlib import Path

from tests.compat import task_limits
from tests.compat.nodes import NodeProcess, wait_until
from tests.compat.old.directories import record
from tests.compat.old.v2.record_directories import used_node
from tests.compat.old.v9 import record_directories as v9


def task_limits_in_log(directory, *options):
    """The commands of version 10, in a log that was never compacted."""
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        wait_until("version 10", lambda: node.status()["machine_version"] == 10)
        task_limits.write(node.client)
        for _ in range(30):
            node.call("INCR tail")
    node.log_path.unlink()
    return {}


def task_limits_in_snapshot(directory):
    """The same in a snapshot."""
    return task_limits_in_log(directory, "--compact-entries", "10")


def held_at_version_9(directory):
    """Every feature of version 2, in a node that never rose to version 10."""
    with used_node(directory, "--max-machine-version", 9) as (node, contents):
        assert node.status()["machine_version"] == 9
        return contents


if __name__ == "__main__":
    record(Path(sys.argv[1]), (task_limits_in_log, task_limits_in_snapshot, held_at_version_9, *v9.WRITERS))
