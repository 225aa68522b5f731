"""Records data directories, backups and an export."""

import shutil
import sys
from pathlib import Path

import raftkv
from tests.compat import layouts
from tests.compat.nodes import NodeProcess, call, command_line, wait_until
from tests.compat.old.directories import COMMON, EXPIRY_READS, READS, WRITES, record
from tests.compat.old.v2.record_directories import features_in_log, features_in_snapshot
from tests.compat.old.v3.record_directories import layouts_in_log, layouts_in_snapshot

VALUES = {f"key{number}": f"value{number}" for number in range(200)}


def run(*arguments):
    done = command_line(*arguments)
    assert done.returncode == 0, done.stderr


def split_cluster(directory, *options):
    """Two groups of one node that crashed after their split, and a backup of each. The first node grows with `options`."""
    with NodeProcess(directory) as home, NodeProcess(directory, "n2") as child:
        home.start_alone()
        wait_until("version 4 or later", lambda: home.status()["machine_version"] >= 4)
        call(home.client, *(["SET", key, "before the split"] for key in VALUES), "SELECT 1", "SET unsharded 1")
        if options:
            home.stop()
            home.start_alone(*options)
        child.start("--join", home.peer, "--standby")
        child.wait_until_serving()
        run("shard", "enable", "--yes", "--server", home.client)
        run("shard", "split", "n2", "--yes", "--server", home.client)
        with raftkv.connect(f"raftkv://{home.client}") as client:
            for key, value in VALUES.items():
                client.set(key, value)
        run("backup", "create", directory / "backups", "--server", home.client)
    home.log_path.unlink()
    child.log_path.unlink()
    return {"values": VALUES}


def export(directory):
    """An export with every type, expiry times, a large value, a second database and a registry key."""
    with NodeProcess(directory) as node:
        node.start_alone()
        call(node.client, *WRITES, *layouts.WRITES, "SELECT 2", ["SET", b"\xff key", b"\x00\xfe"])
        run("put", "--registry", "config/colour", "blue", "--server", node.client)
        run("export", directory / "export.jsonl", "--server", node.client)
        reads = [request for request in READS if not request.startswith(("RAFTKV.", "XGROUP"))]
        contents = {
            "replies": {request: repr(node.call(request)) for request in reads},
            "expiry": dict(zip(EXPIRY_READS, call(node.client, *EXPIRY_READS), strict=True)),
            "layouts": layouts.read(node.client),
        }
    node.log_path.unlink()
    shutil.rmtree(node.data_dir)
    return contents


if __name__ == "__main__":
    earlier = (*COMMON, features_in_log, features_in_snapshot, layouts_in_log, layouts_in_snapshot)
    record(Path(sys.argv[1]), (*earlier, split_cluster, export))
