"""The steps that the commands advise are safe, and lead out."""

import os
import re
import subprocess

import pytest

from tests.backup.restored_nodes import run
from tests.compat.nodes import call, free_address, wait_until
from tests.restoring.commands import files_in, program, shell_environment

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.fixture
def backups(tmp_path):
    (tmp_path / "my backups").mkdir()
    return tmp_path / "my backups"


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
