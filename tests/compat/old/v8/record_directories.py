"""Records what release 0.8.0 did, and also a location and the directories of deploys with `take_over`."""

import sys
from pathlib import Path

from tests.compat.nodes import DEADLINE_S, NodeProcess
from tests.compat.old.directories import record
from tests.compat.old.v7.record_directories import CONTINUOUS_WRITERS, VERSION_7_WRITERS


def take_over(directory):
    """An instance that was fenced, and its successor, which was killed."""
    backups = directory / "backups"
    backups.mkdir()
    options = ("--backup-to", backups, "--backup-log-ms", 50, "--restore-if-empty", "--take-over")
    with NodeProcess(directory / "fenced") as fenced, NodeProcess(directory / "killed") as killed:
        for node in (fenced, killed):
            node.data_dir.parent.mkdir()
            node.start_alone(*options)
            node.call(["RPUSH", "instances", node.data_dir.parent.name])
        assert fenced.process.wait(DEADLINE_S) == 1
    for node in (fenced, killed):
        node.log_path.unlink()
    return {"instances": ["fenced", "killed"]}


if __name__ == "__main__":
    record(Path(sys.argv[1]), (take_over, *CONTINUOUS_WRITERS, *VERSION_7_WRITERS))
