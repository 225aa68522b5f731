"""Each group of a sharded cluster has its own log in one destination."""

import re

import pytest

from tests.admin.backup.commands import exported as exported_backup
from tests.node.shards.commands import document, exported, restore, run

pytestmark = pytest.mark.long


def test_all_groups_are_restored_to_their_last_writes(make_sharded, tmp_path):
    backups = tmp_path / "backups"
    cluster = make_sharded(extra=("--backup-to", str(backups), "--backup-log-ms", "1h"))
    run(cluster.url, "set", "a", "early")
    before_split = re.search(r"\S+ [0-9:.]{12}\S+", run(cluster.url, "history", "--key", "a"))[0]
    child = cluster.split()
    for group in "home", child:
        mark = f'"group": "{group}"'
        cluster.wait("a backup", lambda mark=mark: any(mark in one.read_text() for one in backups.glob("*/*.json")))
    for key in "abcd":
        run(cluster.url, "set", key, key)
    before = exported(cluster.url)
    run(cluster.url, "backup", "wait")
    for name in "n1", "n2":
        cluster.kill(name)

    assert exported_backup(backups) == exported_backup(backups, "--at", "now") == {key: key for key in "abcd"}
    assert exported_backup(backups, "--at", before_split) == {"a": "early"}
    listing = document(None, "backup", "list", backups)
    assert {log["group"]: log["state"] for log in listing["logs"]} == {"home": "newest", child: "newest"}
    assert "bad-release.md" in run(None, "backup", "rollback", backups, "--at", before_split, "--yes", code=1)
    groups = document(None, "backup", "verify", backups)["groups"]
    assert {group["source"]["shards"]["group"] for group in groups} == {"home", child}
    place = "--data-dir", tmp_path / "unused", "--name", "n9", "--peer", "127.0.0.1:1"
    assert document(None, "backup", "verify", backups, "--at", before_split)["source"]["node"] == "n1"
    run(None, "backup", "restore", backups, "--at", before_split, "--data-dir", tmp_path / "early", *place[2:])
    advice = run(None, "backup", "restore", backups, *place, code=1)
    assert "different points in time" in advice
    servers = ",".join(restore(cluster, backups, "--log", log) for log in re.findall(r"--log (\S+)", advice))
    run(servers, "shard", "resume", "--yes")
    assert exported(servers) == before


def test_a_new_group_inherits_the_settings_and_all_groups_move_their_backup(make_sharded, tmp_path):
    backups, secret = tmp_path / "backups", tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text("the secret of a sharded cluster")
    cluster = make_sharded(extra=("--backup-to", str(backups), "--secret-file", str(secret)))
    access = "--cluster", f"n1={cluster.nodes.specs[0].peer}", "--secret-file", secret
    run(None, "config", "set", "backup_log_ms", "50", *access)
    child = cluster.split()
    run(None, "config", "set", "backup_to", backups / "new", *access)
    for key in "abcd":
        run(cluster.url, "set", key, key)
    run(cluster.url, "backup", "wait")
    assert exported_backup(backups / "new") == {key: key for key in "abcd"}
    rows = document(None, "config", "get", "backup_log_ms", *access)
    assert {row["group"]: row["value"] for row in rows} == {"home": 50, child: 50}
    assert "has moved" in run(None, "backup", "verify", backups, code=1)
