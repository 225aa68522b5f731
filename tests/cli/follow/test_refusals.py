"""The importer destroys nothing that it did not copy, and refuses a source that it cannot follow."""

import re

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.redis_import.follow import claim, live_source
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from tests.cli.follow.sides import Sides, end_lease, refusal, running_node
from tests.e2e.redis_data import contents, running_redis

pytestmark = pytest.mark.long


def test_a_cluster_with_other_keys_is_refused(sides):
    sides.target.pipeline([("SELECT", 9), ("SET", "theirs", 1)])
    assert "without keys" in refusal(sides.copy_once)
    assert contents(sides.target) == {(9, b"theirs"): (b"1", -1)}


def test_a_restarted_source_does_not_erase_the_copy(sides, tmp_path):
    sides.change("SET k v")
    sides.copy_once()
    with running_redis(tmp_path) as empty:
        assert "restarted" in refusal(Sides(empty, sides.target).copy_once)
    sides.assert_equal()


def test_a_finished_move_is_refused_until_the_printed_commands_have_run(sides):
    with sides.following() as follower:
        sides.cut_over(follower)
    sides.change("RPUSH jobs old")
    refused = sides.run_import("--follow")
    assert refused.exit_code == 1
    for line in re.findall(r"`raftkv ([^`]*)`", refused.stderr):
        assert sides.target.address in line
        result = CliRunner().invoke(main, line.split(), input="FLUSHALL\nFUNCTION FLUSH\n")
        assert result.exit_code == 0, result.output
    sides.copy_once()
    sides.assert_equal()


def test_a_write_between_two_runs_is_kept(sides):
    sides.change("SET k source")
    sides.copy_once()
    sides.target.pipeline([("MULTI",), ("SET", "k", "program"), ("EXEC",)])
    assert "SET at" in refusal(sides.copy_once)
    sides.target.call("CONFIG", "RESETSTAT")
    assert "SET at" in refusal(sides.copy_once)
    assert sides.target.call("GET", "k") == b"program"


def test_a_transaction_of_a_raftkv_client_is_kept(sides):
    with raftkv.connect(f"raftkv://{sides.target.address}") as client:
        settings = raftkv.ReplicatedDict(client, "settings")
        with sides.following() as follower:
            settings.setdefault("color", "red")
            assert "RAFTKV.EXEC at" in refusal(lambda: sides.cut_over(follower))
        assert "RAFTKV.EXEC at" in refusal(sides.copy_once)
        assert settings["color"] == "red"


def test_a_write_just_before_a_batch_is_kept(sides, monkeypatch):
    with sides.following() as follower:
        check, writes = sides.claim.check_writes, [("SET", "k", "program")]

        def check_and_write():
            check()
            if writes:
                sides.target.call(*writes.pop())

        monkeypatch.setattr(sides.claim, "check_writes", check_and_write)
        monkeypatch.setattr(sides.claim, "check_all", lambda: None)
        sides.change("SET k source")
        assert "before the cutover" in refusal(follower.round)
    assert sides.target.call("GET", "k") == b"program"


def test_a_write_that_a_restarted_node_has_forgotten_is_kept(tmp_path):
    ports = Ports.free(1)
    with running_redis(tmp_path) as source:
        with running_node(tmp_path, ports) as target:
            Sides(source, target).copy_once()
            target.call("SET", "k", "program")
        with running_node(tmp_path, ports) as target:
            assert "no importer ran" in refusal(Sides(source, target).copy_once)
            assert target.call("GET", "k") == b"program"


def test_a_write_through_a_node_that_no_longer_answers_is_kept(sides, monkeypatch):
    sides.copy_once()
    sides.target.call("SET", "k", "program")
    monkeypatch.setattr(claim.WriteCounters, "read", lambda counters, ask_silent=False: [])
    assert "stopped answering" in refusal(sides.copy_once)
    assert sides.target.call("GET", "k") == b"program"


def test_a_second_importer_is_refused(sides, monkeypatch):
    with sides.following():
        monkeypatch.setattr(claim, "LEASE_MS", 500)
        assert "another importer" in refusal(sides.copy_once)


def test_an_importer_that_lost_its_lock_continues_only_if_no_other_came(sides, monkeypatch):
    with sides.following() as follower:
        monkeypatch.setattr(sides.claim, "check_all", lambda: None)  # as if it had stalled after that check
        end_lease(sides)
        sides.change("SET k 1")
        follower.round()
        end_lease(sides)
        sides.copy_once()
        sides.change("SET k 2")
        assert "taken over" in refusal(follower.round)
    assert sides.target.call("GET", "k") == b"1"


def test_an_unsuitable_source_is_refused_before_the_cluster_is_claimed(sides, monkeypatch, tmp_path):
    def check(both, cause):
        result = both.run_import("--follow")
        assert result.exit_code == 1
        assert cause in result.stderr
        assert "plain import" in result.stderr

    monkeypatch.setattr(live_source, "FIRST_NOTIFICATION_S", 0.05)
    for rules in ("-client", "-client -psubscribe", "-client -config", "-info", "-command"):
        sides.restrict("~*", "&*", "+@all", *rules.split())
        check(sides, rules.split()[0][1:].upper())
    with running_redis(tmp_path, "--replicaof", HOST, sides.source.address.partition(":")[2]) as replica:
        check(Sides(replica, sides.target), "replica")
    with running_redis(tmp_path, "--cluster-enabled", "yes", "--cluster-port", str(Ports.free(1).peer[0])) as shard:
        check(Sides(shard, sides.target), "Redis Cluster")
    assert sides.target.call("RAFTKV.REGISTRY.RANGE", claim.NAME)[2] == []


def test_options_for_a_partial_copy_are_refused(sides):
    assert sides.run_import("--follow", "--replace").exit_code == 2
    for url in (f"{sides.url}/0", "dump.rdb"):
        sides.url = url
        assert sides.run_import("--follow").exit_code == 2
