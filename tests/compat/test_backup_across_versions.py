"""Continuous backups that release 0.8.0 and today's code both write, before and after the machine version rises."""

import json
import shutil
from contextlib import ExitStack

import pytest

from tests.compat.nodes import DEADLINE_S, NodeProcess, command_line, wait_until
from tests.restoring.commands import exported, files_in, invoke, listed

pytestmark = pytest.mark.long
HOLD = "--max-machine-version", 7


@pytest.fixture
def release(releases):
    return releases("0.8.0")


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def write(node):
    """Count one more, and return the count and an entry at which the backup holds it."""
    count, applied = node.call("INCR count"), node.own_status()["applied"]
    wait_until("the upload", lambda: node.status()["report"]["backup_log"]["index"] >= applied)
    return count, applied


def test_each_moment_of_a_held_rolled_back_and_upgraded_cluster_is_restored(release, backups, tmp_path):
    """The leaders of both releases continue each other's pieces. The release reads those before the raise."""
    with ExitStack() as stack:
        first, second = nodes = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2")]
        members = ",".join(f"{node.name}={node.peer}" for node in nodes)
        options = "--cluster", members, "--backup-to", backups, "--backup-log-ms", 50
        first.start(*options, release=release)
        second.start(*options)
        wait_until("version 7", lambda: second.status()["machine_version"] == 7)
        moments = []
        for node in first, second, first:
            node.lead()
            moments.append(write(node))
        for hold in HOLD, ():
            first.stop()
            first.start(*options, *hold)
            first.wait_until_serving()
            first.lead()
            wait_until("the version", lambda hold=hold: (first.status()["machine_version"] == 7) == bool(hold))
            moments.append(write(first))
    assert [log["state"] for log in listed(backups)["logs"]] == ["newest"]
    for count, index in moments:
        assert exported(backups, "--at", index) == {"count": str(count)}
    held, raised = (
        command_line("backup", "verify", backups, "--json", "--at", index, release=release) for _, index in moments[-2:]
    )
    assert json.loads(held.stdout)["source"]["index"] == moments[-2][1]
    assert (raised.returncode, "upgrade raftkv" in raised.stderr) == (1, True)


class Program(NodeProcess):
    """A single node that restores itself from `backups`."""

    def __init__(self, directory, backups):
        super().__init__(directory)
        self._backups = backups

    def start(self, *options, release=None):
        restoring = "--backup-to", self._backups, "--backup-log-ms", 50, "--restore-if-empty"
        super().start("--cluster", f"n1={self.peer}", *restoring, *options, release=release)

    def deploy(self, *options, release=None):
        """Run once on an empty disk; the number of runs that the data has seen."""
        shutil.rmtree(self.data_dir, ignore_errors=True)
        self.start(*options, release=release)
        self.wait_until_serving()
        if release is None and HOLD[0] not in options:
            wait_until("the raise", lambda: self.status()["machine_version"] > 7)
        runs = self.call("INCR runs")
        self.stop()
        return runs

    def assert_is_too_new_for(self, release):
        before = files_in(self._backups)
        self.log_path.unlink()
        self.start("--backup-keep", 1, release=release)
        assert self.process.wait(DEADLINE_S) != 0
        self.kill()
        assert "upgrade raftkv" in self.log_path.read_text()
        assert files_in(self._backups) == before


def test_a_held_program_without_a_disk_alternates_between_the_releases(release, backups, tmp_path):
    deploys = [((), release), ((*HOLD, "--take-over"), None), (HOLD, None), ((), release), (("--take-over",), None)]
    with Program(tmp_path, backups) as program:
        assert [program.deploy(*options, release=source) for options, source in deploys] == [1, 2, 3, 4, 5]


def test_the_release_refuses_a_later_version_instead_of_taking_an_older_state(release, backups, tmp_path):
    """The first upgraded run has a full backup of version 7 and later pieces; the second has a later full backup."""
    with Program(tmp_path, backups) as program:
        program.deploy(release=release)
        last_good = json.loads(invoke("backup", "verify", backups, "--json").stdout)["source"]["index"]
        for runs in 2, 3:
            assert program.deploy() == runs
            program.assert_is_too_new_for(release)
            shutil.rmtree(program.data_dir)
            program.assert_is_too_new_for(release)
            place = "--data-dir", program.data_dir, "--name", program.name, "--peer", program.peer
            done = command_line("backup", "restore", backups, *place, release=release)
            assert (done.returncode, "upgrade raftkv" in done.stderr) == (1, True)
        invoke("backup", "rollback", backups, "--at", last_good, "--yes")
        assert program.deploy(release=release) == 2
