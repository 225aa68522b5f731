"""A plain import says why its copy may be wrong, and deletes nothing."""

import re
import time
from unittest.mock import Mock

import pytest

from raftkv.admin.redis_import.copier import Copier
from raftkv.errors import Unavailable
from raftkv_cli.devcluster.processes import HOST
from tests.cli.follow.sides import Sides, running_sides
from tests.e2e.redis_data import contents, running_redis
from tests.waiting import wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def sides(tmp_path):
    with running_sides(tmp_path) as both:
        yield both


def notes(sides, code=0):
    result = sides.run_import("--replace")
    assert result.exit_code == code, result.output
    return result.stderr


@pytest.mark.parametrize("from_file", [False, True])
def test_keys_of_an_earlier_import_are_noted_even_if_their_database_is_now_empty(sides, tmp_path, from_file):
    if from_file:
        sides.url = str(tmp_path / "dump.rdb")
    sides.change("SET paid 0", "SELECT 3", "RPUSH jobs a", "SAVE")
    assert notes(sides) == notes(sides) == ""
    sides.change("LPOP jobs", "SAVE")
    assert "earlier import" in notes(sides)
    assert contents(sides.target).keys() == {(0, b"paid"), (3, b"jobs")}


def test_a_replica_without_its_primary_is_copied_but_fails_the_import(sides, tmp_path):
    sides.change("SET k 1", "CONFIG SET repl-diskless-sync-delay 0")
    with running_redis(tmp_path, "--replicaof", HOST, sides.source.address.partition(":")[2]) as replica:
        wait_until("the replica is connected", lambda: b"master_link_status:up" in replica.call("INFO"))
        assert "may lag" in notes(Sides(replica, sides.target))
        replica.call("CONFIG", "SET", "masterauth", "wrong")
        sides.change("CONFIG SET requirepass other", "CLIENT KILL TYPE replica")
        wait_until("the replica is disconnected", lambda: b"master_link_status:down" in replica.call("INFO"))
        sides.target.call("FLUSHALL")
        assert "not connected" in notes(Sides(replica, sides.target), code=1)
    assert sides.target.call("GET", "k") == b"1"


def test_writes_during_the_import_fail_it_unless_they_may_be_to_another_database(sides, monkeypatch):
    sides.change("SET k 1")
    run = Copier.run
    monkeypatch.setattr(Copier, "run", lambda copier: run(copier) or sides.change("INCR k"))
    assert "INCR" in notes(sides, code=1)
    assert sides.target.call("GET", "k") == b"1"
    sides.url += "/0"
    assert "INCR" in notes(sides)


def test_evictions_are_noted(sides, monkeypatch):
    sides.change("SET k 1", "CONFIG SET maxmemory-policy allkeys-random maxmemory 1", "PING", "CONFIG SET maxmemory 0")
    assert "evicted" in notes(sides)
    sides.change("SET k 1")
    evict = "CONFIG SET maxmemory 1", "PING", "CONFIG SET maxmemory 0"
    monkeypatch.setattr(Copier, "run", lambda copier: sides.change(*evict))
    assert "evicted 1 key during the import" in notes(sides)


def test_each_denied_command_is_noted_once(sides, tmp_path):
    sides.source.call("RPUSH", "jobs", *range(1100))
    sides.source.call("RPUSH", "more jobs", *range(1100))
    rules = "~*", "+@read", "+@connection", "+@transaction", "-@dangerous", "+info", "+time", "+function|list"
    sides.restrict(*rules)
    assert notes(sides).count("+eval_ro") == 1
    sides.restrict(*rules, "+eval_ro")
    assert notes(sides) == ""
    sides.restrict("%R~*", *rules[1:], "+eval_ro")
    assert notes(sides) == ""
    sides.restrict("~*", "+@read")
    assert sorted(re.findall(r"denies (\w+)", notes(sides))) == [
        "COMMAND",
        "FUNCTION",
        "INFO",
        "SELECT",
        "TIME",
        "WATCH",
    ]
    with running_redis(tmp_path, "--rename-command", "FUNCTION", "") as hosted:
        assert "libraries" in notes(Sides(hosted, sides.target))


def test_an_old_file_and_that_of_a_shard_are_noted_once(sides, tmp_path):
    sides.url = str(tmp_path / "made.rdb")
    for content, word in (
        (b"\xf4\x01\x01\x00" * 2, "Redis Cluster"),
        (b"\xfa\x09slot-info\x051,1,0" * 2, "Redis Cluster"),
        (b"\xfa\x05ctime\x0a%d" % (time.time() - 2 * 86_400), "2 days"),
    ):
        (tmp_path / "made.rdb").write_bytes(b"REDIS0012" + content + b"\xff" + bytes(8))
        assert notes(sides).count(word) == 1


def test_the_search_for_leftovers_ends_at_its_first_timeout(sides, monkeypatch):
    key_pages = Mock(side_effect=Unavailable("there is no leader"))
    monkeypatch.setattr("raftkv.admin.redis_import.notes.key_pages", key_pages)
    assert (notes(sides), key_pages.call_count) == ("", 1)
