"""Splits and the links between groups, with real processes."""

import os
import shutil
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

import raftkv
from raftkv.errors import RaftkvError, ReplyError
from raftkv.kv.shards.state import Group, ShardState
from raftkv.kv.shards.steps import Resume
from raftkv.net.loopback import Ports
from raftkv.support.slots import HOME
from tests.documents.prometheus import promtool
from tests.e2e.browser import open_tab
from tests.e2e.probes import get
from tests.node.shards.cluster import ShardedCluster

pytestmark = pytest.mark.long


def test_each_group_serves_its_slots_with_its_own_members(two_groups: ShardedCluster) -> None:
    """Every node, followers included, knows the slots, members and leader of both groups."""
    cluster, (_, child) = two_groups, two_groups.groups
    key = cluster.key_of(child)
    assert cluster.call(cluster.leader(child), "SET", key, "1") == b"OK"
    with pytest.raises(ReplyError) as refusal:
        cluster.call(cluster.leader(), "SET", key, "2")
    assert refusal.value.code == "MOVED"
    for name in cluster.names:
        groups = cluster.status(name).shards.groups
        assert [(one.name, one.first, one.last) for one in groups] == [(HOME, 0, 8191), (child, 8192, 16383)]
        assert [node.client for one in groups for node in one.nodes] == list(map(cluster.address, cluster.names))
    cluster.wait("the standbys' removal", lambda: [node.name for node in cluster.status("n1").nodes] == ["n1", "n2"])


def error_of(cluster, name, *words):
    try:
        cluster.call(name, *words)
    except ReplyError as error:
        return error
    return None


@pytest.mark.parametrize(
    "words",
    [
        "RAFTKV.SHARD DISABLE",
        "RAFTKV.SHARD RETIRE",
        "RAFTKV.SHARD RESUME {",
        'RAFTKV.SHARD RESUME [11,"",[["a","home",1,2,99999999999999999999999]],[]]',
        "RAFTKV.SHARD SPLIT 0 x 4000 n2",
        "RAFTKV.SHARD SPLIT -9 9223372036854775807 4000 n2",
        "RAFTKV.SHARD SPLIT 0 5 0 n2",
        "RAFTKV.SHARD SPLIT 0 5 4000 n2",
        "EVAL return(redis.call('raftkv.shard','state')) 0",
    ],
)
def test_an_invalid_request_is_refused(two_groups, words):
    """The error is final, so that the caller does not retry."""
    assert error_of(two_groups, two_groups.leader(), *words.split()).code == "ERR"


def test_the_metrics_name_the_group_and_notice_other_users(two_groups):
    """Every sample has the label."""
    cluster, (_, child) = two_groups, two_groups.groups

    def metrics_with(count):
        text = get(cluster.nodes.spec("n4"), "/metrics")[1]
        return f'raftkv_groups_with_other_users{{group="{child}"}} {count}.0' in text and text

    cluster.call(cluster.leader(), "ACL", "SETUSER", "only-at-home")
    text = cluster.wait("the difference", lambda: metrics_with(1))
    cluster.call(cluster.leader(), "ACL", "DELUSER", "only-at-home")
    cluster.wait("the same users", lambda: metrics_with(0))
    assert all(f'group="{child}"' in line for line in text.splitlines() if not line.startswith("#"))
    cluster.wait(
        "home's locks", lambda: 'raftkv_locks_held{group="home"}' in get(cluster.nodes.spec("n1"), "/metrics")[1]
    )
    promtool("check", "metrics", stdin=text)


@pytest.mark.exhaustive
def test_the_live_page_lists_the_groups(two_groups, tmp_path):
    """Each has a row with its state."""
    with open_tab(tmp_path) as tab:
        tab.call("Page.navigate", url=f"http://{two_groups.nodes.spec('n3').admin}/")
        two_groups.wait("the table", lambda: tab.texts("#groups .badge") == ["serving", "serving"])
        assert tab.texts("#groups td:first-child") == list(two_groups.groups)
        assert not tab.reported("Runtime.exceptionThrown")


def test_an_embedded_node_cannot_join(two_groups, tmp_path):
    """The leader refuses it, and it does not become a member."""
    peer, join = f"127.0.0.1:{Ports.free(1).peer[0]}", two_groups.nodes.spec(two_groups.leader()).peer
    with (
        pytest.raises(RaftkvError, match="embedded"),
        raftkv.Node(tmp_path, name="e", peer=peer, join=join, timeout=45),
    ):
        pass
    assert [node.name for node in two_groups.status("n1").nodes] == ["n1", "n2"]


def test_enable_says_what_is_in_its_way(tmp_path):
    with raftkv.Node(tmp_path) as node, pytest.raises(ReplyError, match="embedded"):
        node.client.execute("RAFTKV.SHARD", "ENABLE")


def test_a_split_is_aborted_without_one_standby(make_sharded):
    """Membership changes wait. Then the parent keeps its slots, and the standby that has forked stops by itself."""
    cluster = make_sharded()
    names = cluster.add_standbys(2)
    cluster.process("n3").signal(signal.SIGSTOP)
    cluster.begin_split(names, pause_ms=2000)
    at = str(cluster.status("n1").configuration)
    assert (
        error_of(cluster, "n1", "RAFTKV.CHANGE", at, "leases", "on").code == "CLUSTERDOWN"
        or cluster.shards("n1").phase == "open"
    )
    cluster.wait("the abort", lambda: (split := cluster.shards("n1").split) and split.outcome == "aborted")
    assert cluster.call("n1", "SET", "{a}", "1") == b"OK"
    cluster.process("n3").signal(signal.SIGCONT)
    cluster.wait("the standbys to stop", lambda: cluster.running() == ["n1"])
    assert "was aborted" in cluster.log("n2")
    cluster.shard("DISABLE")
    cluster.wait("sharding to be disabled", lambda: cluster.shards("n1") is None)


def test_scripts_neither_delay_a_split_nor_run_twice(make_sharded):
    """A step overtakes the dry run that is in progress. Later, each group restarts and serves without the other."""
    cluster, stop = make_sharded(), threading.Event()
    names, script = cluster.add_standbys(), "for i = 1, 1000000 do end return redis.call('incr', KEYS[1])"

    def count():
        with cluster.connect("n1") as connection:
            return [connection.call("EVAL", script, "1", "{b}") for _ in iter(stop.is_set, True)]

    with ThreadPoolExecutor() as pool:
        counters = [pool.submit(count) for _ in range(2)]
        try:
            cluster.wait("a script", lambda: cluster.call("n1", "GET", "{b}"))
            child = cluster.split(names)
        finally:
            stop.set()
    counted = sorted(number for counter in counters for number in counter.result())
    assert counted == list(range(1, int(cluster.call("n1", "GET", "{b}")) + 1))
    cluster.kill("n1", "n2")
    cluster.start("n2")
    assert cluster.call(cluster.leader(child), "INCR", "{a}") == 1


def test_a_backup_from_before_enable_is_suspended_until_it_resumes(make_sharded, tmp_path):
    """The restored node is not sharded, but recognizes the child of its own cluster."""
    cluster = make_sharded(enable=False)
    spec, backup = cluster.nodes.spec("n1"), [sys.executable, "-m", "raftkv_cli", "backup"]
    cluster.call("n1", "SET", "{a}", "old")
    subprocess.run([*backup, "create", tmp_path / "backup", "--server", spec.client], check=True)
    cluster.enable()
    cluster.split()
    cluster.kill("n1")
    shutil.rmtree(spec.data_dir)
    options = ["--data-dir", spec.data_dir, "--name", "n1", "--peer", spec.peer]
    subprocess.run([*backup, "restore", tmp_path / "backup", *options], check=True)
    cluster.start("n1")
    cluster.wait("the suspension", lambda: (status := cluster.shards("n1")) and status.suspended)
    assert error_of(cluster, "n1", "GET", "{a}").code == "CLUSTERDOWN"
    assert [get(spec, path)[0] for path in ("/livez", "/readyz")] == [200, 503]
    assert cluster.call("n2", "SET", "{a}", "new") == b"OK"
    state, child, _ = msgspec.json.decode(
        cluster.call("n2", "RAFTKV.SHARD", "STATE"), type=tuple[ShardState, Group, bytes]
    )
    cluster.shard("RESUME", msgspec.json.encode(Resume(state.family, state.splits, (child,))))
    cluster.wait_for_map()
    assert error_of(cluster, "n1", "GET", "{a}").code == "MOVED"


@pytest.mark.exhaustive
def test_news_reach_a_group_that_took_no_part(make_sharded):
    """A group that was down learns of its grandchild, and all groups follow a change of leader."""
    cluster = make_sharded(3)
    child = cluster.split()
    names = cluster.add_standbys(1, child)
    cluster.kill("n1", "n2", "n3")
    cluster.groups[cluster.begin_split(names, child)] = names
    cluster.wait(
        "the split", lambda: (split := cluster.shards("n4").split).nodes == names and split.outcome == "opened"
    )
    for name in cluster.groups[HOME]:
        cluster.start(name)
    cluster.wait_for_map()
    cluster.kill(cluster.leader())
    cluster.wait_for_map()
    with cluster.redis(cluster.followers()[0]).pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message(timeout=30)
        cluster.call("n5", "PUBLISH", "news", "hello")
        assert subscriber.get_message(timeout=30)["data"] == "hello"


@pytest.mark.exhaustive
def test_a_group_at_its_quota_splits(make_sharded):
    """The steps pass although writes are refused."""
    cluster = make_sharded(1, ("--quota-bytes", str(16 << 20)))
    assert any(error_of(cluster, "n1", "SET", f"k{number}", os.urandom(1 << 20)) for number in range(200))
    assert cluster.slots(cluster.split()) == range(8192, 16384)


@pytest.mark.exhaustive
def test_the_parents_next_leader_finishes_a_split(make_sharded, tmp_path):
    """The leader dies after CUT, before the child can claim. The groups share a secret."""
    (tmp_path / "secret").write_text(os.urandom(32).hex())
    cluster = make_sharded(3, ("--secret-file", str(tmp_path / "secret")))
    names, leader = cluster.add_standbys(), cluster.leader()
    cluster.process("n4").signal(signal.SIGSTOP)
    child = cluster.begin_split(names)
    cluster.wait("CUT", lambda: cluster.shards(leader).phase == "cut")
    cluster.kill(leader)
    cluster.process("n4").signal(signal.SIGCONT)
    cluster.groups[child] = names
    cluster.wait_for_map()
    assert cluster.call("n4", "INCR", "{a}") == cluster.call(cluster.leader(), "INCR", "{b}") == 1
