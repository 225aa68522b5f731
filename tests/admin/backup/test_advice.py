"""The steps that the commands advise are safe, and lead out."""

import json
import os
import re
import shutil
import subprocess

import pytest

from raftkv.errors import BackupError
from tests.admin.backup.commands import exported, files_in, fork, invoke, program, shell_environment
from tests.backup.continuous.nodes import logging_node, wait_for_backup
from tests.backup.restored_nodes import address, run
from tests.compat.nodes import call, free_address, wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.mark.skipif(os.name != "posix", reason="the advice is for a POSIX shell")
def test_a_drill_in_the_environment_of_production_leaves_its_backup_alone(tmp_path, backups, monkeypatch):
    with program(backups, cluster_name="shop") as node:
        node.client.set("order", "tea")
    before, client = files_in(backups), free_address()
    (tmp_path / "node.toml").write_text(f'backup_to = "{backups}"\nbackup_log_ms = 20\n')
    monkeypatch.setenv("RAFTKV_CONFIG", str(tmp_path / "node.toml"))
    monkeypatch.setenv("RAFTKV_BACKUP_TO", str(backups))
    place = "--name", "drill", "--peer", free_address()
    assert "--new-cluster" in run("restore", backups, "--data-dir", tmp_path / "unused", *place)
    advice = run("restore", backups, "--data-dir", tmp_path / "drill", *place, "--new-cluster")
    assert "usual settings" not in advice
    command = re.search(r".*raftkv node .*", advice)[0].replace("HOST:PORT", client)
    with subprocess.Popen(["sh", "-c", f"exec {command}"], env=shell_environment()) as drill:
        try:
            assert wait_until("the drill's node", lambda: call(client, "GET order")) == [b"tea"]
            call(client, "SET order drill")
        finally:
            drill.terminate()
    assert files_in(backups) == before


def test_both_steps_in_the_error_about_a_fork_lead_out(tmp_path, backups):
    logs = fork(backups, tmp_path / "data")
    with pytest.raises(BackupError, match=r"a new backup_to.*raftkv backup rollback") as refusal:
        program(backups).start()
    assert set(re.findall(r"(?m)^  --log (\S+)", str(refusal.value))) == set(logs.values())
    assert "A restore would fail" in run("list", backups)

    with logging_node(tmp_path / "data", tmp_path / "new") as node:
        wait_for_backup(node)
    assert exported(tmp_path / "new") == {"side": "production"}

    run("rollback", backups, "--log", logs["drill"], "--yes")
    with program(backups) as node:
        assert node.client.get("side") == b"drill"


def test_a_rollback_reports_a_program_that_wrote_during_its_question(backups, monkeypatch):
    with program(backups) as node:

        def write(*_, **__):
            node.client.incr("orders")
            return wait_for_backup(node)

        write()
        monkeypatch.setattr("click.confirm", write)
        output = run("rollback", backups, exit_code=3)
    logs = re.findall(r"(?m)^  --log (\S+)", output)
    assert {exported(backups, "--log", log)["orders"] for log in logs} == {"1", "2"}


def test_unix_seconds_are_answered_with_the_time_that_works(backups):
    with program(backups) as node:
        node.client.set("order", "tea")
        seconds = int(node.client.execute("TIME")[0]) + 1
        live = run("create", backups / "manual", "--at", seconds, "--server", address(node), exit_code=1)
    for refusal in live, run("export", backups, "--at", seconds, exit_code=1):
        assert exported(backups, "--at", re.search(r"write '(.*)'", refusal)[1]) == {"order": "tea"}


@pytest.mark.skipif(os.name != "posix" or os.geteuid() != 0, reason="needs root")
def test_root_adds_no_backup_that_the_program_could_not_read(backups):
    with program(backups) as node:
        node.client.set("order", "tea")
    for path in backups.iterdir():
        os.chown(path, 12345, -1)
    assert "sudo -u '#12345'" in run("rollback", backups, "--yes", exit_code=1)


def _position_of_backup(backups):
    source = json.loads(invoke("backup", "verify", backups, "--json").stdout)["source"]
    return source["epoch"], source["term"], source["index"]


def _position_of_survivor(directory):
    shown = invoke("recover", "--data-dir", directory, "--show").stdout
    assert re.search(r"highest epoch,\s+then the highest term, and then the highest index", shown)
    index, term, epoch = map(int, re.search(r"entry is (\d+) of term (\d+) in epoch (\d+)", shown).groups())
    return epoch, term, index


def test_recover_and_verify_give_positions_that_can_be_compared(tmp_path, backups):
    """Indexes alone would prefer the uncommitted entries of a leader that was cut off, and terms a history that has ended."""
    data, earlier, positions = tmp_path / "data", tmp_path / "earlier", []
    for start in range(3):  # each start begins a term that the full backup lacks
        with logging_node(data, backups) as node:
            node.client.incr("orders")
            wait_for_backup(node)
        positions.append(_position_of_backup(backups))
        assert positions[-1][:2] == _position_of_survivor(data)[:2]
        if not start:
            shutil.copytree(data, earlier)
    assert positions[0][1] < positions[1][1] < positions[2][1]
    invoke("recover", "--data-dir", earlier, "--cluster-name", "raftkv", "--ignore-backup")
    recovered = _position_of_survivor(earlier)
    assert (recovered[1] < positions[-1][1], recovered > positions[-1]) == (True, True)
