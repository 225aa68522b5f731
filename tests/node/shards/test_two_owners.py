"""Restores and old disks that give a slot two owners. One of them must stop."""

import re
import shutil
import signal

import pytest
from msgspec.structs import replace

from raftkv.support.slots import HOME
from raftkv_cli.devcluster.processes import Ports, plan
from tests.node.shards.directories import MOVES, STAYS, backups_in, reply, restore, resume, run, wait_for_value

pytestmark = pytest.mark.exhaustive


def back_up(cluster, directory, group=HOME):
    run("backup", "create", directory, "--server", cluster.address("n1"))
    return next(path for path, shards in backups_in(directory).items() if shards.group == group)


def restore_elsewhere(cluster, backup, name="copy"):
    (spec,) = plan(cluster.data_dir("n1").parent / name, Ports.free(1))
    cluster.nodes.specs.append(replace(spec, name=name, extra=("--cluster", f"{name}={spec.peer}")))
    cluster.names.append(name)
    run("backup", "restore", backup, "--name", name, "--data-dir", spec.data_dir, "--peer", spec.peer)
    cluster.start(name)
    cluster.wait("the copy to lead", lambda: (status := cluster.status(name)) and status.leader)


def trust_copy(cluster, name):
    code, spec = re.findall(r"--trust-copy (copy-\w+)", cluster.log(name))[-1], cluster.nodes.spec(name)
    cluster.kill(name)
    cluster.nodes.specs[cluster.nodes.specs.index(spec)] = replace(spec, extra=(*spec.extra, "--trust-copy", code))
    cluster.start(name)


def wait_for_refusal(cluster, name, key):
    cluster.wait(f"{name} to stop serving", lambda: "CLUSTERDOWN group" in str(reply(cluster, name, "GET", key)))


@pytest.mark.parametrize("lost", ["n1", "n2"])
def test_a_group_that_was_replaced_stops_when_it_returns(make_sharded, tmp_path, lost):
    """The two copies do not know each other's addresses, but the other group knows both."""
    cluster = make_sharded()
    child = cluster.split()
    group, other, key = (HOME, "n2", STAYS) if lost == "n1" else (child, "n1", MOVES)
    backup = back_up(cluster, tmp_path / "backup", group)
    cluster.kill(lost)
    restore_elsewhere(cluster, backup)
    resume(cluster, other, "copy")
    cluster.start(lost)
    wait_for_refusal(cluster, lost, key)
    assert cluster.call("copy", "SET", key, "1") == b"OK"
    assert cluster.address("copy") in reply(cluster, other, "GET", key)


def test_a_restored_parent_splits_again_while_its_first_child_is_down(make_sharded, tmp_path):
    """The second child stops when the first returns, and the operator chooses between them."""
    cluster = make_sharded()
    cluster.call("n1", "SET", MOVES, "1")
    backup = back_up(cluster, tmp_path / "backup")
    first = cluster.split()
    cluster.kill(*cluster.groups.pop(first))
    restore(cluster, "n1", backup)
    cluster.leader()
    resume(cluster, "n1")
    second = cluster.split()
    cluster.start("n2")
    for name in "n2", "n3":
        wait_for_refusal(cluster, name, MOVES)
    cluster.kill("n2")
    run("shard", "resume", "--yes", "--without", first, "--server", cluster.address("n1"))
    wait_for_value(cluster, second, MOVES)
    cluster.wait_for_map()


def test_disks_from_before_the_split_serve_no_old_value(make_sharded, tmp_path):
    """That holds for the parent's only node, and for a node of the child."""
    cluster = make_sharded()
    cluster.call("n1", "SET", MOVES, "1")
    names = cluster.add_standbys(3)
    for name in "n1", "n4":
        cluster.kill(name)
        shutil.copytree(cluster.data_dir(name), tmp_path / name)
        cluster.start(name)
    child = cluster.split(names)
    cluster.call(cluster.leader(child), "SET", MOVES, "2")
    for name in "n1", "n4":
        cluster.kill(name)
        shutil.rmtree(cluster.data_dir(name))
        shutil.move(tmp_path / name, cluster.data_dir(name))
        cluster.start(name)
    cluster.wait_for_log("n1", "--trust-copy")
    cluster.wait("n1 to listen", lambda: cluster.status("n1"))
    assert "CLUSTERDOWN" in str(reply(cluster, "n1", "GET", MOVES))
    trust_copy(cluster, "n1")
    for name in "n1", "n4":
        wait_for_refusal(cluster, name, MOVES)
    resume(cluster, "n1", "n2")
    wait_for_value(cluster, child, MOVES, b"2")
    assert "MOVED" in reply(cluster, "n1", "GET", MOVES)


def test_resume_retires_a_child_that_never_got_its_slots(make_sharded):
    """The parent was recovered during CUT, and keeps all slots."""
    cluster = make_sharded()
    cluster.call("n1", "SET", MOVES, "1")
    names = cluster.add_standbys(3)
    cluster.process("n4").signal(signal.SIGSTOP)
    child = cluster.begin_split(names, pause_ms=600_000)
    cluster.wait("the fork", lambda: all((one := cluster.shards(name)) and one.group == child for name in names[:2]))
    cluster.kill("n1", "n4")
    run("recover", "--data-dir", cluster.data_dir("n1"), "--cluster-name", "raftkv")
    cluster.start("n1")
    wait_for_refusal(cluster, "n1", MOVES)
    resume(cluster, "n1")
    cluster.wait("the child to stop", lambda: cluster.running() == ["n1"])
    assert cluster.call("n1", "INCR", MOVES) == 2
