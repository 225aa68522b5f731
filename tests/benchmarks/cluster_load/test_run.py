"""Tests of whole runs against real servers."""

import csv
import json
import re
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from raftkv.client.url import Address
from raftkv.node.replica.disk_space import FOLLOWERS_FULL
from raftkv_bench.cluster_load import text
from raftkv_bench.cluster_load.phases import Keys, Load, Sweep
from raftkv_bench.cluster_load.plan import Plan
from raftkv_bench.cluster_load.routing import NoRoute
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask, call
from raftkv_bench.results import Recorder
from raftkv_bench.workloads import own_cluster
from raftkv_cli.commands import bench_load
from tests.benchmarks.cluster_load.servers import tunnel
from tests.benchmarks.cluster_load.steps import command, nothing, run_steps
from tests.benchmarks.sample_results import results
from tests.client.conftest import Redis
from tests.e2e.cluster import Cluster
from tests.node.shards.cluster import ShardedCluster
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def redis(tmp_path):
    if (program := shutil.which("redis-server")) is None:
        pytest.skip("redis-server is not installed")
    (server := Redis(program, tmp_path)).start()
    yield server
    server.stop()


def restart(redis):
    redis.stop()
    redis.start()


def test_a_redis_that_restarts_from_an_older_dump_is_caught(redis):
    """The load goes on and overwrites every key, so the final values alone would look correct."""
    result = run_steps(redis.url, lambda: call(redis.port, b"SAVE"), lambda: restart(redis), nothing, nothing)
    assert (result.verdict, bench_load.EXIT_CODES[result.verdict]) == ("lost", 1)
    assert 20 < result.lost < result.acknowledged
    assert result.errors
    assert call(redis.port, b"DBSIZE") == 0


def test_one_deleted_key_is_caught(redis):
    result = run_steps(redis.url, lambda: call(redis.port, b"DEL", call(redis.port, b"RANDOMKEY")), nothing)
    assert result.verdict == "lost"


def test_a_server_that_cannot_be_read_at_the_end_is_not_called_correct(redis):
    result = run_steps(redis.url, redis.stop, timeout_s=1.0)
    assert (result.verdict, result.lost, result.keys_left) == ("unknown", None, 20)
    assert max(map(len, text.summary(result).splitlines())) < 80


def test_the_load_moves_to_a_promoted_replica(redis, tmp_path):
    (tmp_path / "replica").mkdir()
    (replica := Redis(shutil.which("redis-server"), tmp_path / "replica")).start()
    try:
        call(redis.port, b"CONFIG", b"SET", b"repl-diskless-sync-delay", b"0")
        call(replica.port, b"REPLICAOF", b"127.0.0.1", b"%d" % redis.port)
        wait_until("the replica", lambda: call(redis.port, b"ROLE")[2])

        def fail_over():
            redis.stop()
            call(replica.port, b"REPLICAOF", b"NO", b"ONE")

        result = run_steps(redis.url, nothing, fail_over, nothing, nothing)
        assert [change.leader for change in result.leader_changes] == [f"127.0.0.1:{replica.port}"]
        assert (result.problem, call(replica.port, b"DBSIZE")) == (None, 0)
    finally:
        replica.stop()


def test_a_killed_leader_loses_nothing(tmp_path):
    """The run is given only the node that is killed, and its pipelines overlap on a few keys."""
    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_for_leader()
        url = f"raftkv://{cluster.address(leader)}"
        result = run_steps(url, lambda: cluster.kill(leader), nothing, nothing, keys=3, pipeline=4, reads_percent=10)
        assert (result.verdict, result.lost, result.keys_left) == ("ok", 0, 0)
        assert [server.product for server in result.servers] == ["raftkv"] * 3
        successor = cluster.wait_for_leader(but_not=leader)
        assert cluster.address(successor) in [change.leader for change in result.leader_changes]
        assert result.checked > 0
        assert result.longest_outage_ms > 0
        with closing(cluster.connect(successor)) as connection:
            assert connection.call("KEYS", "raftkv-bench:*") == []


def test_the_load_follows_a_split(tmp_path):
    with ShardedCluster(tmp_path) as cluster, ThreadPoolExecutor(1) as executor:
        cluster.enable()
        standbys, splits = cluster.add_standbys(), []
        result = run_steps(
            cluster.url,
            lambda: splits.append(executor.submit(cluster.split, standbys)),
            lambda: splits[0].result(),
            nothing,
            keys=200,
            pipeline=4,
        )
        assert (result.verdict, result.keys_left) == ("ok", 0)
        assert [change.leader for change in result.leader_changes] == [cluster.address(standbys[0])]
        assert [cluster.call(name, "KEYS", "raftkv-bench:*") for name in cluster.names] == [[], []]


def test_a_node_counts_once_under_two_addresses(tmp_path):
    with Cluster(tmp_path, 1) as cluster, tunnel(Address.of(cluster.address("n1"))) as other:
        assert len(run_steps(f"raftkv://{other},{cluster.address('n1')}", duration_s=0.1, keys=5).servers) == 1


def test_a_sharded_cluster_is_loaded_through_tunnels(tmp_path):
    """The slot map names none of the given addresses. A group without a tunnel is named, and a quick run still works."""
    with ShardedCluster(tmp_path) as cluster, ExitStack() as stack:
        cluster.enable()
        cluster.split(cluster.add_standbys())
        first, second = (stack.enter_context(tunnel(Address.of(cluster.address(name)))) for name in cluster.names)
        result = run_steps(f"raftkv://{first},{second}", duration_s=0.1, keys=50)
        assert (result.verdict, result.errors, result.keys_left) == ("ok", 0, 0)
        with pytest.raises(NoRoute, match=cluster.address("n2")):
            run_steps(f"raftkv://{first}?discover=no", timeout_s=1.0)
        measured, url = results(), f"raftkv://{first}?timeout=2"
        known = len(measured.figures)
        own_cluster.measure(tmp_path, Recorder(measured, "own", "raftkv", print), server=url, seconds=0.05)
        assert len(measured.figures) > known


def test_the_filling_ends_at_the_first_refusal_for_a_quota():
    plan = Plan(keys=1000)
    fill = Sweep("SET", Keys(plan, 0, "p:"), plan.keys, plan, 10.0, lambda: False)
    first, second, *_ = fill.take(0.0)
    fill.fail(first, "CLUSTERDOWN there is no leader", True)
    assert fill.take(0.0)[0].key == first.key
    fill.fail(second, f"CLUSTERDOWN {FOLLOWERS_FULL}", True)
    assert fill.take(0.0) == []


def test_the_command_writes_its_files_and_touches_no_other_key(redis, tmp_path):
    call(redis.port, b"SET", b"raftkv-bench:mine", b"1")
    done = command(
        "--server", redis.url, "--duration", "500ms", "--rate", 200, "--keys", 50, "--value-size", "1KiB", "--json",
        "--csv", tmp_path / "rows.csv", "--output", tmp_path / "out",
    )  # fmt: skip
    result = json.loads(done.stdout)
    assert (done.exit_code, result["requests"], result["errors"], result["lost"]) == (0, 100, 0, 0)
    assert result["checked"] == result["acknowledged"] > 50
    assert result["servers"][0]["product"] == "Redis"
    assert result["prefix"] in done.stderr.partition("requests/s    p50")[0]
    with (tmp_path / "rows.csv").open() as rows:
        assert [float(row["rate"]) for row in csv.DictReader(rows)] == [row["rate"] for row in result["seconds"]]
    assert {path.name for path in (tmp_path / "out").iterdir()} == {"load.png", "load.csv", "load.json"}
    assert call(redis.port, b"KEYS", b"*") == [b"raftkv-bench:mine"]


def test_an_unchecked_run_does_not_claim_that_nothing_was_lost(redis):
    done = command("--server", redis.url, "--duration", 0.1, "--keys", 5, "--no-check", "--json")
    result = json.loads(done.stdout)
    assert (done.exit_code, result["verdict"], result["checked"], result["lost"]) == (0, "unchecked", 0, None)


def test_no_write_of_a_quick_run_can_recreate_a_deleted_key(redis, tmp_path, monkeypatch):
    """A frozen node may deliver a write after the run has deleted its keys."""
    late, succeed = [], Load.succeed

    def record(self, request, reply, now):
        if b"SET" in request.data and len(late) < 10:
            late.append(request.data)
        succeed(self, request, reply, now)

    monkeypatch.setattr(Load, "succeed", record)
    measured = results()
    own_cluster.measure(tmp_path, Recorder(measured, "own", "raftkv", print), server=redis.url, seconds=0.05)
    with socket.create_connection(("127.0.0.1", redis.port), DEADLINE_SECONDS) as node, node.makefile("rb") as replies:
        node.sendall(b"".join(late))
        assert {replies.readline() for _ in late} == {b"$-1\r\n"}
    assert call(redis.port, b"DBSIZE") == 0
    assert measured.generator == "raftkv bench load"


def test_the_reason_for_a_refused_connection_is_shown(redis):
    """The server sends one error and closes the connection, as a node does for a client without TLS."""
    with socket.create_connection(("127.0.0.1", redis.port), DEADLINE_SECONDS) as only:
        only.sendall(b"CONFIG SET maxclients 1\r\n")
        assert only.recv(5) == b"+OK\r\n"
        with pytest.raises(BenchmarkFailed, match="max number of clients"):
            run_steps(redis.url, nothing)


def test_the_keys_are_deleted_if_the_output_fails(redis):
    def fail():
        raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        run_steps(redis.url, fail)
    assert call(redis.port, b"DBSIZE") == 0


def test_a_user_needs_only_the_three_commands(redis):
    call(redis.port, b"ACL", b"SETUSER", b"app", b"on", b">secret", b"~raftkv-bench:*", b"+get", b"+set", b"+del")
    arguments = ("--server", redis.url, "--duration", 0.1, "--keys", 5, "--user", "app", "--password")
    assert [command(*arguments, password).exit_code for password in ("secret", "wrong")] == [0, 1]


@pytest.mark.parametrize(
    "setting",
    [
        (b"ACL", b"SETUSER", b"default", b"-del"),
        (b"CONFIG", b"SET", b"maxmemory", b"4mb"),
        (b"CONFIG", b"SET", b"maxclients", b"3"),
    ],
)
def test_a_load_that_the_server_cannot_take_writes_nothing(redis, setting):
    def statistics():
        reply = ask(redis.port, b"INFO", b"commandstats") or b""
        return reply if reply.startswith(b"#") else None

    call(redis.port, *setting)
    with pytest.raises(BenchmarkFailed):
        run_steps(redis.url, nothing, value_bytes=1 << 20)
    assert b"cmdstat_set:" not in wait_until("a free connection", statistics)


@pytest.mark.parametrize(
    "options",
    [
        "--clients 0", "--reads 101", "--reads nan", "--value-size 7", "--value-size 32MB", "--duration 0", "--rate 0",
        "--duration soon", "--clients 1000 --pipeline 1000", "--keys 0", "--distribution normal",
    ],
)  # fmt: skip
def test_an_impossible_option_is_refused_before_any_connection(redis, options):
    assert command("--server", redis.url, *options.split()).exit_code == 2
    assert b"total_connections_received:1\r" in call(redis.port, b"INFO", b"stats")


@pytest.mark.parametrize("options", [{"keys": 10_000}, {"clients": 200}, {"value_bytes": 16_400, "pipeline": 16}])
def test_a_redis_evicts_no_key_for_the_load(redis, options):
    """The keys and values alone would fit, but not with Redis's overhead. With the estimated room, the load runs."""

    def leave_room(room_bytes):
        used_bytes = int(re.search(rb"used_memory:(\d+)", call(redis.port, b"INFO", b"memory"))[1])
        call(redis.port, b"CONFIG", b"SET", b"maxmemory", b"%d" % (used_bytes + room_bytes))

    options = {"clients": 4, "keys": 20, "duration_s": 0.2} | options
    call(redis.port, b"CONFIG", b"SET", b"maxmemory-policy", b"allkeys-lru")
    leave_room(1_600_000)
    with pytest.raises(BenchmarkFailed, match="has room for"):
        run_steps(redis.url, **options)
    leave_room(Plan(**options).redis_memory_bytes("raftkv-bench:0123456789abcdef:", 1) + 500_000)
    assert run_steps(redis.url, **options).verdict == "ok"
    assert b"evicted_keys:0\r" in call(redis.port, b"INFO", b"stats")


def test_an_unwritable_csv_file_does_not_have_the_exit_code_of_a_loss(redis, tmp_path):
    assert command("--server", redis.url, "--csv", tmp_path / "missing" / "rows.csv").exit_code == 2


def test_the_load_refuses_spread_and_a_quick_run_follows_it(tmp_path):
    with Cluster(tmp_path) as cluster:
        url, measured = f"raftkv://{cluster.address(cluster.wait_for_leader())}?spread=round-robin", results()
        assert command("--server", url).exit_code == 2
        own_cluster.measure(tmp_path, Recorder(measured, "own", "raftkv", print), server=url, seconds=0.05)
    assert any("Python client" in warning for warning in measured.warnings)


@pytest.mark.parametrize("limit", [(b"maxclients", b"40"), (b"maxmemory", b"4mb")], ids=["connections", "memory"])
def test_a_quick_run_measures_a_server_with_a_low_limit(redis, tmp_path, limit):
    call(redis.port, b"CONFIG", b"SET", *limit)
    measured = results()
    known = len(measured.figures)
    own_cluster.measure(tmp_path, Recorder(measured, "own", "raftkv", print), server=redis.url, seconds=0.05)
    assert len(measured.figures) > known
    assert any("Python client" in warning for warning in measured.warnings)
    assert call(redis.port, b"DBSIZE") == 0


def test_no_variable_selects_the_server(redis, monkeypatch):
    monkeypatch.setenv("RAFTKV_SERVER", redis.url)
    assert command().exit_code == 2
