"""Records data directories and backups."""

import sys
import time
from pathlib import Path

import raftkv
from tests.compat import layouts
from tests.compat.nodes import NodeProcess, call, wait_until
from tests.compat.old.directories import COMMON, record
from tests.compat.old.v2.record_directories import features_in_log, features_in_snapshot


def layouts_in_log(directory, *options):
    """Packed rows, large values, a script's effects and a history, in a log that was never compacted."""
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        wait_until("version 3 or later", lambda: node.status()["machine_version"] >= 3)
        call(node.client, *layouts.WRITES)
        with raftkv.connect(f"raftkv://{node.client}") as client:
            settings = raftkv.ReplicatedDict(client, "settings")
            settings["colour"] = "blue"
            position = str(node.own_status()["applied"])
            settings["colour"] = "red"
            call(node.client, *["INCR tail"] * 50)
            assert dict(settings.at(position)) == {"colour": "blue"}
        contents = {"replies": layouts.read(node.client), "position": position, "written_at_ns": time.time_ns()}
    node.log_path.unlink()
    return contents


def layouts_in_snapshot(directory):
    """The same in a snapshot, which has blob files."""
    contents = layouts_in_log(directory, "--compact-entries", "10")
    assert list(directory.glob("n1/state/*/*.blob"))
    return contents


if __name__ == "__main__":
    record(Path(sys.argv[1]), (*COMMON, features_in_log, features_in_snapshot, layouts_in_log, layouts_in_snapshot))
