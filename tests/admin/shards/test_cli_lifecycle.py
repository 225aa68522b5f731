"""An operator's way from one group to several, through failures and restores."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import msgspec
import pytest

import raftkv
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.objects.machine.journal import Journal
from raftkv.objects.machine.records import Control
from raftkv.testing import Cluster
from raftkv_cli.polling import wait_until
from tests.node.shards.commands import document, exported, restore, run
from tests.ports import free_base


def fill(cluster):
    run(cluster.url, "shell", typed="".join(f"set key{number} {number}\n" for number in range(20)))
    return exported(cluster.url)


def kill(cluster, *names):
    for name in names:
        cluster.kill(name)


@pytest.mark.long
def test_enable_split_lose_everything_and_resume(make_sharded, tmp_path):
    """While a group is down, no command presents the rest as the whole, or changes it."""
    cluster = make_sharded(enable=False)
    server, keys = cluster.url, fill(cluster)
    with raftkv.connect(server) as client, cluster.connect("n1") as plain:
        Journal(client, "bank").append({"call": msgspec.msgpack.encode(Control())}, 30)
        assert "bank" in run(server, "shard", "enable", "--yes", code=1)
        client.delete("bank")
        plain.pipeline([("CLIENT", "SETNAME", "shop"), ("MGET", "a", "b"), ("SENTINEL", "MASTERS")])
        shown = run(server, "shard", "enable", code=1)
        assert all(fact in shown for fact in ("shop", "MGET (1)", "Sentinel clients"))
    run(server, "shard", "enable", typed="y\n")
    run(server, "shard", "disable")
    assert "not enabled" in run(server, "shard", "list", code=1)
    run(server, "shard", "enable", "--yes")
    cluster.add_standbys()
    assert "cannot be merged" in run(server, "shard", "split", "n2", typed="n\n", code=1)
    run(server, "shard", "split", "n2", "--pause", 60, "--yes")
    child = document(server, "shard", "list")[1]["name"]
    assert exported(server) == keys
    run(server, "backup", "create", tmp_path / "all")
    with raftkv.connect(server) as client:
        cursors = {key: client.execute("RAFTKV.HTRACK", key) for key in ("{a}h", "{b}h", "{c}h")}
        for key in cursors:
            client.hset(key, "f", "past")
            client.delete(key)
        run(server, "history", "purge", "--yes")
        for key, cursor in cursors.items():
            with pytest.raises(raftkv.ReplyError, match="COMPACTED"):
                client.execute("RAFTKV.HWATCH", key, cursor, 1)

    kill(cluster, "n2")
    assert "1 of 2 groups serve" in run(server, "status")
    commands = (
        "health",
        "doctor",
        "export",
        "history",
        "rewind --to 1s --yes",
        "del a b",
        "import -",
        "history purge --yes",
    )
    for command in *map(str.split, commands), ("backup", "create", tmp_path / "part"):
        assert child in run(server, *command, typed='{"b": "1"}', code=1)
    assert not [*(tmp_path / "part").iterdir()]
    run(server, "get", "b", code=4)

    kill(cluster, "n1")
    home, other = (restore(cluster, tmp_path / "all" / group) for group in ("home", child))
    assert child in run(home, "shard", "resume", code=1)
    assert f"only group {child}" in run(other, "backup", "create", tmp_path / "suspended", "--group", child)
    run(f"{home},{other}", "shard", "resume")
    assert "no group is suspended" in run(other, "shard", "resume")
    assert exported(other) == keys


@pytest.mark.long
def test_enable_refuses_an_embedded_member_before_it_asks():
    """The nodes of `raftkv.testing` are embedded."""
    with Cluster(1) as cluster:
        assert "embedded" in run(cluster.url, "shard", "enable", code=1)


@pytest.mark.exhaustive
def test_a_copy_resumes_beside_the_original_and_home_returns_from_before_enable(make_sharded, tmp_path):
    """The open child keeps its later write."""
    cluster = make_sharded(enable=False)
    keys = fill(cluster)
    run(cluster.url, "backup", "create", tmp_path / "unsharded")
    cluster.enable()
    child = cluster.split()
    run(cluster.url, "backup", "create", tmp_path / "all")
    home, other = (restore(cluster, tmp_path / "all" / group, "--new-cluster") for group in ("home", child))
    assert "--new-cluster" in run(f"{cluster.address('n1')},{other}", "shard", "resume", code=1)
    run(f"{other},{home}", "shard", "resume")
    run(cluster.url, "set", "a", "later")
    assert exported(home) == keys
    keys = exported(cluster.url)
    kill(cluster, "n1", "n3", "n4")
    home = restore(cluster, tmp_path / "unsharded")
    run(f"{home},{cluster.address('n2')}", "shard", "resume")
    assert exported(home) == keys
    assert run(home, "get", "a") == "later"


@pytest.mark.exhaustive
def test_an_aborted_split_and_a_restore_in_the_middle_of_one(make_sharded, tmp_path):
    """The waiting child is retired. Once it is gone, the operator has to say so."""
    cluster = make_sharded()
    keys = fill(cluster)
    assert "empty their data" in run(
        cluster.url, "shard", "split", *cluster.add_standbys(), "--pause", "1ms", "--yes", code=1
    )
    names = cluster.add_standbys(3)
    cluster.nodes.running[names[2]].signal(signal.SIGSTOP)
    child = cluster.begin_split(names, pause_ms=600_000)
    cluster.wait("the fork", lambda: all((one := cluster.shards(name)) and one.group == child for name in names[:2]))
    run(cluster.url, "backup", "create", tmp_path / "cut")
    kill(cluster, "n1", names[2])
    home = restore(cluster, tmp_path / "cut")
    assert "never got its slots" in run(home, "shard", "resume")
    assert exported(home) == keys
    kill(cluster, *cluster.running())
    home = restore(cluster, tmp_path / "cut")
    assert f"--without {child}" in run(home, "shard", "resume", code=1)
    run(home, "shard", "resume", "--without", child, "--yes")
    run(home, "set", "a", 1)


@pytest.mark.exhaustive
def test_an_export_has_each_key_once_if_both_groups_split_during_it(make_sharded, monkeypatch):
    """Home splits after it was read, and its child before."""
    cluster = make_sharded()
    keys, groups, fill_snapshot = fill(cluster), ["home", cluster.split()], Snapshot.fill

    def fill_and_split(*arguments):
        fill_snapshot(*arguments)
        while groups:
            cluster.split(group=groups.pop())

    monkeypatch.setattr(Snapshot, "fill", fill_and_split)
    assert exported(cluster.url) == keys
    assert len(document(cluster.url, "shard", "list")) == 4


@contextmanager
def development_cluster(options, log):
    with log.open("wb") as output:
        command = [sys.executable, "-m", "raftkv_cli", "cluster", "start", *map(str, options)]
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        wait_until("the banner", lambda: b"clients connect" in log.read_bytes() or process.poll() is not None, 180)
        assert process.poll() is None, log.read_text()
        yield
    finally:
        process.terminate()
        assert process.wait(60) == 0


@pytest.mark.long
def test_a_development_cluster_keeps_its_groups(tmp_path):
    """A node is killed and revived, and the cluster is stopped and started again."""
    base = free_base()
    directory, server = ("--data-dir", tmp_path / "data"), f"127.0.0.1:{base}"
    options = *directory, "--base-port", base, "--nodes", 1
    with development_cluster((*options, "--groups", 2), tmp_path / "log"):
        run(server, "set", "a", 1)
        os.kill(document(None, "cluster", "ps", *directory)[1]["pid"], signal.SIGKILL)
        wait_until("the exit", lambda: b"was killed" in (tmp_path / "log").read_bytes(), 30)
        assert "restarted: n2" in run(None, "cluster", "restart", *directory)
    assert "--groups 2 --nodes 1" in run(None, "cluster", "start", *options, code=2)
    with development_cluster((*options, "--groups", 2), tmp_path / "log"):
        assert [one["first"] for one in document(server, "shard", "list")] == [0, 8192]
        assert run(server, "get", "a") == "1"
