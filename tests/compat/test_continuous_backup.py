"""The continuous backup beside release 0.7.1, which has none."""

import json
import shutil

import pytest

from tests.compat.nodes import NodeProcess, command_line, wait_until

pytestmark = pytest.mark.long


def report(node):
    return node.status()["report"]["backup_log"]


def test_the_writes_of_an_old_leader_are_reported_and_then_uploaded(releases, tmp_path):
    backups = tmp_path / "backups"
    with NodeProcess(tmp_path, "n1") as new, NodeProcess(tmp_path, "n2") as old:
        options = "--cluster", f"n1={new.peer},n2={old.peer}", "--backup-to", backups
        new.start(*options, "--backup-log-ms", 50)
        old.start(*options, release=releases("0.7.1"))
        new.wait_until_serving()
        for _ in range(2):
            old.lead()
            new.call("INCR writes")
            wait_until("the report", lambda: report(new)["lag_ms"] and "n2 uploads nothing" in report(new)["problem"])
            new.lead()
            wait_until("the upload", lambda: not report(new)["lag_ms"])
        index = report(new)["index"]
    assert json.loads(command_line("backup", "verify", backups, "--json").stdout)["source"]["index"] >= index


def test_an_automatically_restored_directory_rolls_back(releases, tmp_path):
    release, backups = releases("0.7.1"), tmp_path / "backups"
    backups.mkdir()
    with NodeProcess(tmp_path) as node:
        runs = [(None, True), (None, False), (release, False), (None, True), (None, False)]
        for number, (source, loses_disk) in enumerate(runs, 1):
            options = () if source else ("--backup-log-ms", 50, "--restore-if-empty")
            node.start("--cluster", f"n1={node.peer}", "--backup-to", backups, *options, release=source)
            node.wait_until_serving()
            assert node.call("INCR runs") == number
            node.stop()
            if loses_disk:
                shutil.rmtree(node.data_dir)
    assert command_line("backup", "verify", max(backups.glob("*Z-*")), release=release).returncode == 0
