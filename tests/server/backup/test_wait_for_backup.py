"""`wait_for_backup` and `raftkv backup wait` at real nodes, which would otherwise upload once an hour."""

import asyncio
import json
import signal

import pytest
from click.testing import CliRunner

from raftkv.client import Client
from raftkv.errors import BackupError, ReplyError
from raftkv_cli.main import main
from tests.backup.continuous.nodes import logging_node, verified
from tests.backup.restored_nodes import run
from tests.e2e.cluster import Cluster
from tests.objects.conftest import node_at
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.usefixtures("own_logging")

HOUR_MS = 3_600_000


def write(client):
    """Make a write, and return an index that covers it."""
    client.incr("writes")
    status = json.loads(client.execute("RAFTKV.STATUS"))
    return max(node["applied"] or 0 for node in status["nodes"])


def test_a_write_can_be_restored_after_each_kind_of_wait(tmp_path):
    async def wait_in_tasks():
        await asyncio.gather(*(node.async_client.wait_for_backup(timeout=DEADLINE_SECONDS) for _ in range(40)))

    with logging_node(tmp_path / "data", tmp_path / "backups", backup_log_ms=HOUR_MS) as node:
        for wait in (
            lambda: node.client.wait_for_backup(timeout=DEADLINE_SECONDS),
            lambda: asyncio.run(wait_in_tasks()),
            lambda: run("wait", "--server", node.url),
        ):
            index = write(node.client)
            wait()
            assert verified(tmp_path / "backups") >= index


@pytest.mark.long
def test_waits_and_health_fail_until_the_rival_log_is_pruned(tmp_path):
    backups = tmp_path / "backups"
    with logging_node(tmp_path / "rival", backups) as node:
        node.client.wait_for_backup(timeout=DEADLINE_SECONDS)
    [rival] = backups.glob("*-log-*")
    with logging_node(tmp_path / "data", backups) as node:
        index = write(node.client)
        wait_until("health to fail", lambda: CliRunner().invoke(main, ["health", "--server", node.url]).exit_code == 1)
        assert rival.name in run("wait", "--server", node.url, "--timeout", 0.5, exit_code=1)
        run("prune", backups, "--log", rival.name, "--yes")
        run("wait", "--server", node.url)
        assert CliRunner().invoke(main, ["health", "--server", node.url]).exit_code == 0
    assert verified(backups) >= index


@pytest.mark.long
def test_the_error_names_the_missing_setting_to_a_user_who_may_write(tmp_path):
    with node_at(tmp_path) as node:
        assert "backup_log_ms" in run("wait", "--server", node.url, exit_code=1)
        for name, error in ("write", BackupError), ("read", ReplyError):
            node.client.execute("ACL", "SETUSER", name, "on", ">secret", "~app:*", f"+@{name}")
            with Client(node.url, username=name, password="secret") as client, pytest.raises(error):
                client.wait_for_backup()


@pytest.mark.long
def test_a_shared_follower_without_client_ports_hears_of_the_problem_and_of_the_upload(tmp_path):
    backups = tmp_path / "backups"
    leader = logging_node(tmp_path / "n1", backups, backup_log_ms=HOUR_MS, client=None, grows=True)
    backups.write_text("not a directory")
    with leader:
        join = str(leader._settings.peer)
        with node_at(tmp_path / "n2", name="n2", join=join, standby=True, client=None, shared=True) as follower:
            index = write(follower.client)
            with pytest.raises(BackupError, match=str(backups)):
                follower.client.wait_for_backup(timeout=2)
            backups.unlink()
            follower.client.wait_for_backup(timeout=DEADLINE_SECONDS)
            assert verified(backups) >= index


@pytest.mark.long
def test_a_wait_outlasts_a_frozen_leader(tmp_path):
    backups = tmp_path / "backups"
    with Cluster(tmp_path / "nodes", 3, ("--backup-to", str(backups), "--backup-log-ms", "1h")) as cluster:
        leader = cluster.wait_for_leader()
        with Client(
            f"raftkv://{','.join(map(cluster.address, cluster.running()))}", timeout=DEADLINE_SECONDS
        ) as client:
            client.wait_for_backup()
            index = write(client)
            cluster.process(leader).signal(signal.SIGSTOP)
            client.wait_for_backup()
        cluster.kill(*cluster.running())
    assert verified(backups) >= index
