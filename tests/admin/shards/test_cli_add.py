"""`raftkv shard add`: from running nodes to one more group, unless that would do harm."""

from contextlib import closing

import pytest
import redis

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.admin.shards import add, usage
from raftkv.admin.shards.groups import find_groups
from tests.node.shards.commands import document, exported, run

pytestmark = pytest.mark.long


def fill(cluster, prefix="key", count=400, size=200):
    with raftkv.connect(cluster.url) as client:
        pipeline = client.pipeline()
        for number in range(count):
            pipeline.set(f"{prefix}{number}", "x" * size)
        pipeline.execute()


def groups(cluster):
    return {one["name"]: one["nodes"] for one in document(cluster.url, "shard", "list")}


def test_each_harm_stops_the_command_before_it_changes_anything(make_sharded, tmp_path):
    """Each is named with its option, and `shard split` warns of the same. Clients that follow redirects are no harm."""
    cluster = make_sharded(extra=("--backup-to", str(tmp_path / "backups")), enable=False)
    fill(cluster)
    cluster.call("n1", "SWAPDB", "0", "1")
    cluster.start_joining(extra=("--standby",))
    host, _, port = cluster.address("n1").partition(":")
    with (
        closing(redis.Redis(host, port, client_name="webshop")) as plain,
        closing(redis.Redis(host, port, db=1, client_name="elsewhere")) as other,
        closing(redis.RedisCluster(host, int(port), client_name="aware")) as aware,
        raftkv.connect(cluster.url) as own,
    ):
        for client in plain, other, aware, own:
            client.get("a")
        refusal = run(cluster.url, "shard", "add", "n2", "--yes", code=1).partition("no group was added")[2]
        assert "--ignore-data --ignore-backups --ignore-clients" in refusal
        assert f"{plain.client_info()['addr']} (webshop, redis-py" in refusal
        assert not any(word in refusal for word in ("elsewhere", "aware", ", raftkv)"))
        assert cluster.shards("n1") is None

        cluster.enable()
        warned = run(cluster.url, "shard", "split", "n2", code=1)
        assert all(fact in warned for fact in ("almost nothing would move", "backup_to", "webshop"))
        options = "--ignore-data", "--ignore-backups", "--yes", "--pause", 60
        assert "webshop" in run(cluster.url, "shard", "add", "n2", *options, code=1)
        plain.close()
        run(cluster.url, "shard", "add", "n2", *options)
    assert [*groups(cluster).values()] == [["n1"], ["n2"]]
    run(
        cluster.url, "member", "remove", "n2", "--group", "home", code=1
    )  # a former standby of home, but it has not left


def test_voters_of_home_split_the_largest_group_although_each_run_is_interrupted(make_sharded, monkeypatch):
    """The second node joins home, and has to move to the child. Each run gets one step further."""
    cluster = make_sharded(enable=False)
    fill(cluster)
    assert "without voters" in run(cluster.url, "shard", "add", "n1", "--yes", code=1)
    assert "no group has" in run(cluster.url, "shard", "add", "n9", "--yes", "--timeout", 0, code=1)
    run(cluster.url, "shard", "add", *cluster.start_joining(), "--yes", "--pause", 60)
    assert "already form" in run(cluster.url, "shard", "add", "n2", "--yes")
    child = [*groups(cluster)][1]
    fill(cluster, "{foo}", 100, 1000)  # in slot 12182
    keys = exported(cluster.url)

    def interrupt_after(owner, name):
        step = getattr(owner, name)

        def interrupted(*arguments):
            step(*arguments)
            raise KeyboardInterrupt

        with monkeypatch.context() as patch:
            patch.setattr(owner, name, interrupted)
            run(cluster.url, "shard", "add", "n3", "--yes", "--pause", 60, code=3)

    cluster.start_joining()
    interrupt_after(add.Addition, "_change")
    interrupt_after(add.Addition, "_move")
    cluster.wait("n3 to open its client port, once it has the data", lambda: cluster.shards("n3"))
    interrupt_after(add, "await_standbys")
    run(cluster.url, "shard", "add", "n3", "--yes", "--pause", 60)
    found = groups(cluster)
    assert (found["home"], found[child], len(found)) == (["n1"], ["n2"], 3)
    assert exported(cluster.url) == keys
    assert not (cluster.data_dir("n3") / "joining").exists()


def test_the_estimate_counts_collections_and_extrapolates_a_sample(make_sharded, monkeypatch):
    """Only one page of 1,000 keys is read in the end. A voter refuses to move."""
    cluster = make_sharded()
    cluster.call("n1", "RPUSH", "foo", *["x" * 1000] * 500)
    [home] = find_groups(Admin(cluster.url))
    assert usage.measure(Admin(cluster.url), home).bytes_in(range(12182, 12183)) == pytest.approx(500_000, rel=0.1)
    cluster.call("n1", "DEL", "foo")
    fill(cluster, count=4000, size=100)
    monkeypatch.setattr(usage, "_MAX_PAGES", 1)
    assert usage.measure(Admin(cluster.url), home).keys_in(range(8192)) == pytest.approx(2000, rel=0.15)
    for words in ("MOVE", "other"), ("USAGE", "16", ""), ("USAGE", "0", "zz"), ("MEET", "{"), ("MEET", '[["x", []]]'):
        with pytest.raises(raftkv.errors.ReplyError, match=r"^ERR"):
            cluster.call("n1", "RAFTKV.SHARD", *words)
