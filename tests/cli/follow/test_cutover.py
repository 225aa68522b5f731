"""A cutover needs a deliberate request, and names the reasons to doubt the copy."""

import os
import sys
from contextlib import closing

import pytest

from raftkv.client.direct import DirectConnection
from raftkv.errors import ReplyError
from raftkv_cli.devcluster.processes import HOST
from raftkv_cli.redis_import import console
from tests.cli.follow.sides import refusal
from tests.e2e.redis_data import running_redis
from tests.waiting import DEADLINE_SECONDS, wait_until


@pytest.mark.parametrize(
    ("typed", "requests"),
    [(b"\n", 1), (b" \n", 1), (b"status\n", 0), (b"y\n", 0), (b"status\n\n", 0), (b"go\nY\n", 1), (b"go\nn\n\n", 1)],
)
def test_a_line_with_text_asks_first(monkeypatch, typed, requests):
    reading, writing = os.pipe()
    os.write(writing, typed)
    os.close(writing)
    with open(reading) as stdin, closing(console.TerminalConsole(as_json=False)) as terminal:
        monkeypatch.setattr(sys, "stdin", stdin)
        monkeypatch.setattr(console, "_has_terminal", lambda: True)
        terminal.wait(0)
    assert terminal.requests == requests


@pytest.mark.long
def test_evictions_a_lost_replica_and_accepted_writes_are_noted(sides, tmp_path, capsys):
    def notes():
        capsys.readouterr()
        assert sides.cut_over(follower).problems == []
        return capsys.readouterr().err

    def wait_for_replicas(field):
        wait_until("the replicas", lambda: field in sides.source.call("INFO", "replication"))

    sides.change("CONFIG SET repl-diskless-sync-delay 0", "SET k 1")
    port = sides.source.address.partition(":")[2]
    with running_redis(tmp_path, "--replicaof", HOST, port) as replica, sides.following() as follower:
        assert "still accepts writes" in notes()
        sides.change("CONFIG SET min-replicas-to-write 1")
        wait_for_replicas(b"good_slaves:1")
        assert "still accepts writes" in notes()
        sides.change("CONFIG SET min-replicas-to-write 99")
        assert notes() == ""
        replica.call("REPLICAOF", "NO", "ONE")
        wait_for_replicas(b"connected_slaves:0")
        assert "lost a replica" in notes()
        sides.change("CONFIG SET maxmemory-policy allkeys-random maxmemory 1", "PING", "CONFIG SET maxmemory 0")
        assert "evicted 1 key" in notes()


@pytest.mark.long
def test_a_refused_write_does_not_end_the_move_but_a_failed_script_does(sides):
    sides.target.call("ACL", "SETUSER", "shop", "on", ">secret", "~*", "+@read", "+@transaction")
    with sides.following() as follower, DirectConnection(sides.target.address, timeout_s=DEADLINE_SECONDS) as shop:
        shop.call("AUTH", "shop", "secret")
        shop.pipeline([("SET", "k", 1), ("EVAL", "return 1", 0), ("MULTI",), ("DEL", "k"), ("EXEC",)])
        follower.round()
        sides.target.pipeline([("EVAL", "redis.call('SET', 'k', 1) return redis.error_reply('NOPERM mine')", 0)])
        assert "EVAL at" in refusal(follower.round)


@pytest.mark.long
def test_a_cutover_needs_neither_config_nor_write_access(sides, capsys):
    sides.change("SET k 1 EX 3600")
    sides.restrict("%R~*", "+@all", "-config")
    with sides.following() as follower:
        sides.change("INCR k", "ACL SETUSER default -@write")
        refusals = sides.source.pipeline([("INCR", "k"), ("EVAL", "return redis.call('INCR', 'k')", 0)])
        assert all(isinstance(reply, ReplyError) for reply in refusals)
        assert sides.cut_over(follower).problems == []
    assert sides.target.call("GET", "k") == b"2"
    assert "-@write" in capsys.readouterr().err
