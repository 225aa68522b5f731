"""Faults that no single group shows: missing backups, other settings, new addresses, and a group that is lost."""

import json
import shutil
from functools import partial

import pytest
from msgspec.structs import replace

import raftkv
from raftkv.errors import ReplyError, Uncertain
from raftkv_cli.devcluster.processes import Ports, plan
from tests.node.shards.commands import document, exported, run

pytestmark = pytest.mark.long


def restart(cluster, name, **changes):
    cluster.kill(name)
    cluster.nodes.specs = [replace(one, **changes) if one.name == name else one for one in cluster.nodes.specs]
    cluster.start(name)
    cluster.wait(f"{name} to lead", lambda: (status := cluster.status(name)) and status.leader == name)


@pytest.mark.exhaustive
def test_health_and_doctor_fail_unless_the_groups_fit_together(make_sharded, tmp_path):
    """Each group is healthy by itself throughout. `shard resume` reconnects groups that have all moved."""
    backups = "--backup-to", str(tmp_path / "backups")
    (tmp_path / "key").write_text("a passphrase of enough bytes")
    cluster = make_sharded(extra=backups)
    child = cluster.split()
    run(cluster.url, "health")

    restart(cluster, "n2", extra=())
    for command in "health", "doctor":
        assert f"{child} (slots 8192-16383) has no fresh backup" in run(cluster.url, command, code=1)

    restart(cluster, "n2", extra=(*backups, "--backup-key-file", str(tmp_path / "key"), "--notify-keyspace-events=KA"))
    cluster.wait("the report", lambda: cluster.shards("n1").groups[1].other_settings)
    shown = run(cluster.url, "health", code=1)
    assert all(f"{name} differs" in shown for name in ("backup_key_file", "notify_keyspace_events"))

    cluster.kill("n1")
    for name, moved in zip(("n2", "n1"), plan(tmp_path, Ports.free(2)), strict=True):
        own = ("--cluster", f"n1={moved.peer}") if name == "n1" else ()
        restart(cluster, name, client=moved.client, peer=moved.peer, extra=(*backups, *own))
    both = f"{cluster.address('n1')},{cluster.address('n2')}"
    assert "does not hear from" in run(both, "health", code=1)
    assert "new addresses" in run(both, "shard", "resume")
    run(cluster.url, "set", "a", 1)
    run(cluster.url, "health")


@pytest.mark.parametrize("lost", ["n2", pytest.param("n1", marks=pytest.mark.exhaustive)])
def test_the_rest_is_exported_and_a_lost_group_serves_again_empty(make_sharded, lost):
    """The replacement has the users of the others. A delete of keys in both groups is reported as partial."""
    cluster = make_sharded()
    cluster.call("n1", "ACL", "SETUSER", "shop", "on", ">secret", "~*", "+@all")
    with raftkv.connect(cluster.url, timeout=1) as client:
        client.pipeline().set("a", 1).set("b", 2).set("c", 3).set("d", 4).execute()
        assert client.mget("a", "b") == [b"1", b"2"]
        with pytest.raises(ReplyError, match=r"^CROSSSLOT"):  # a late DEL would undo the SET
            client.pipeline().delete("a", "b").set("a", 1).execute()
        child = cluster.split()
        group, survivor, kept = (child, "n1", ["b"]) if lost == "n2" else ("home", "n2", ["a"])
        server, spec = cluster.address(survivor), cluster.nodes.spec(lost)
        options = "--data-dir", spec.data_dir, "--name", lost, "--peer", spec.peer
        recreate = partial(run, server, "shard", "recreate", group, *options)
        assert "running" in recreate("--yes", code=1)
        assert client.exists("a", "b") == 2
        cluster.kill(lost)
        with pytest.raises(Uncertain):
            client.delete("c", "d")

    shutil.rmtree(spec.data_dir)
    assert "--without" in run(server, "export", code=1)
    rest = exported(server, "--without", group)
    assert [json.loads(line)["key"] for line in rest] == kept
    recreate(typed="n\n", code=1)
    recreate("--yes")
    restart(cluster, lost)
    run(server, "shard", "resume")
    assert exported(server) == rest
    for key in "ab":
        run(server, "set", key, "again")
    assert document(server, "health")["healthy"]


def test_health_checks_are_not_reported_as_commands_that_sharding_affects(make_sharded):
    """The exception is a user whose only permitted read is EXISTS. That user's check still makes a read."""
    cluster = make_sharded(enable=False)
    run(cluster.url, "health")
    assert "Calls since" not in run(cluster.url, "shard", "enable", typed="n\n", code=1)
    cluster.call("n1", "ACL", "SETUSER", "probe", "on", ">secret", "~*", "+raftkv.status", "+exists")
    run(f"raftkv://probe:secret@{cluster.address('n1')}", "health")
    assert "EXISTS (1)" in run(cluster.url, "shard", "enable", typed="n\n", code=1)


def test_a_rewind_reports_the_keys_that_have_moved_since(make_sharded):
    """The parent puts back its own key, and must not present that as the whole write."""
    cluster = make_sharded(enable=False)
    cluster.wait("the history", lambda: cluster.status("n1").report.history.since_ms)
    cluster.call("n1", "MSET", "a", "1", "b", "1", "d", "1")
    cluster.call("n1", "DEL", "a", "b")
    position = json.loads(run(cluster.url, "history", "--json").splitlines()[-1])["position"]
    cluster.enable()
    cluster.split()
    assert run(cluster.url, "rewind", "--undo", position, "--group", "home", "--yes", code=4).count("has moved") == 1
    assert run(cluster.url, "get", "b") == "1"
    run(cluster.url, "rewind", "--before", position, "--group", "home", "--key", "a", "--yes", code=4)
    run(cluster.url, "rewind", "--before", position, "--group", "home", "--key", "b", "--yes")


@pytest.mark.exhaustive
def test_doctor_warns_of_a_group_without_the_continuous_backup(make_sharded, tmp_path):
    backups = "--backup-to", str(tmp_path / "backups")
    cluster = make_sharded(extra=(*backups, "--backup-log-ms", "100"))
    cluster.split()
    cluster.wait("both groups' uploads", lambda: run(cluster.url, "status").count("would lose no write") == 2)
    restart(cluster, "n2", extra=backups)
    assert "has no continuous backup" in run(cluster.url, "doctor")
    run(cluster.url, "health")


@pytest.mark.exhaustive
def test_doctor_warns_of_a_group_that_backs_up_elsewhere(make_sharded, tmp_path):
    cluster = make_sharded(extra=("--backup-to", str(tmp_path / "backups")))
    cluster.split()
    assert "another backup_to" not in run(cluster.url, "doctor")
    restart(cluster, "n2", extra=("--backup-to", str(tmp_path / "former")))
    assert "has another backup_to" in run(cluster.url, "doctor")
    run(cluster.url, "health")
