"""The cluster becomes equal to a source that keeps changing. The source is the redis-server that comes first in PATH."""

import re
from random import Random

import pytest

from raftkv.admin.redis_import import keys
from raftkv.admin.redis_import.follow import feed, large_keys
from raftkv.admin.redis_import.follow import follower as follower_module
from raftkv.admin.redis_import.follow.follower import FeedGap
from raftkv.admin.redis_import.follow.guarded_writes import GuardedDestination
from raftkv.client.pool import Connection
from raftkv.client.protocol import Broken
from tests.cli.follow.sides import refusal
from tests.e2e.redis_data import fill
from tests.waiting import wait_until

pytestmark = pytest.mark.long
LATER_MS = 4_000_000_000_000
READER = ("~*", "+@read", "+@connection", "-@dangerous", "+info", "+time", "+function|list")


def random_change(random):
    """Few names and small IDs, so that keys are replaced by similar ones. The server refuses some of these."""
    one, other = random.choices("hlszx", k=2)
    member, number, group = random.randrange(8), random.randrange(-2, 3), random.choice("gG")
    return random.choice([
        *[f"HSET h {member} {number}", f"SADD s {member}", f"ZADD z {number} {member}", f"RPUSH l {member} {number}",
          f"XADD x 0-* f {number}", f"XADD x 0-* f {member}", f"XREADGROUP GROUP {group} {number} COUNT 2 STREAMS x >"] * 3,
        f"HDEL h {member}", f"HPEXPIREAT h {LATER_MS + number} FIELDS 1 {member}", f"HPERSIST h FIELDS 1 {member}",
        f"SREM s {member}", "ZPOPMIN z", f"LPUSH l {member}", "LPOP l 2", "RPOP l", f"LSET l {number} new",
        f"XDEL x 0-{member}", f"XTRIM x MAXLEN {member}", f"XGROUP CREATE x {group} 0 MKSTREAM", "XGROUP CREATE x g 0",
        f"XACK x {group} 0-{member}", f"XAUTOCLAIM x {group} {number} 0 0 COUNT 1", "XGROUP DESTROY x G",
        f"XGROUP DELCONSUMER x {group} {number}", f"XREADGROUP GROUP {group} {number} STREAMS x 0",
        f"XGROUP SETID x {group} 0-{member}", f"XNACK x {group} FAIL IDS 1 0-{member}",
        f"PEXPIREAT {one} {LATER_MS + number}", f"PERSIST {one}", f"DEL {one}", f"COPY {other} any REPLACE",
        f"SET any {number}", f"COPY {one} {one} DB 3 REPLACE", "MOVE any 4",
    ]).split()  # fmt: skip


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize(
    ("small_elements", "max_bytes"), [(1000, 1 << 20), (1, 1 << 20), (2, 1000)], ids=["small", "large", "beyond-memory"]
)
def test_each_round_makes_both_sides_equal(sides, monkeypatch, small_elements, max_bytes, seed):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", small_elements)
    monkeypatch.setattr(large_keys, "MAX_BYTES", max_bytes)
    sides.restrict(*READER)
    random = Random(seed)
    with sides.following() as follower:
        for _ in range(20):
            sides.source.pipeline([random_change(random) for _ in range(random.choice((3, 40)))])
            follower.round()
            sides.assert_equal()


@pytest.mark.parametrize("kind", ["tracking", "notifications"])
def test_a_second_run_repairs_what_changed_in_between(sides, kind):
    if kind == "notifications":
        sides.change("CONFIG SET notify-keyspace-events EA")
        sides.restrict(*READER, "-client", "+config|get", "+psubscribe", "&__keyevent@*")
    fill(sides.source, 12)
    sides.change(f"SET exact v PXAT {LATER_MS}", "COPY set set DB 2")
    sides.copy_once()
    sides.change(f"PEXPIREAT exact {LATER_MS + 1}", "DEL list", "SELECT 2", "FLUSHDB", "SELECT 7")
    sides.change("XGROUP CREATECONSUMER stream h new", "SELECT 0")
    with sides.following() as follower:
        sides.assert_equal()
        sides.change("SADD set new", "DEL zset", "PFCOUNT hll")
        follower.verify(0)
        sides.change("SET last 1", "DEL hll")
        assert sides.cut_over(follower).problems == []
    sides.assert_equal()


def test_a_small_change_of_a_large_key_takes_a_small_write(sides, monkeypatch):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", 10)
    for number in range(1, 201):
        sides.change(f"HSET h {number} v", f"ZADD z 0.1 {number}", f"RPUSH l {number}", f"XADD x {number} f v")
    sides.change("XGROUP CREATE x g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS x >")
    written, pipeline = [], GuardedDestination.pipeline
    with sides.following() as follower:
        monkeypatch.setattr(GuardedDestination, "pipeline", lambda *call: written.extend(call[1]) or pipeline(*call))
        for number in (7, 8):
            sides.change(f"HDEL h {number}", "ZINCRBY z 1 5", "LMOVE l l LEFT RIGHT", "XADD x MAXLEN 199 * f v")
            sides.change(f"XDEL x 9{number}", "XREADGROUP GROUP g c COUNT 1 STREAMS x >")
            follower.round()
    assert sum(map(len, written)) < 200
    sides.assert_equal()


def test_consumer_groups_are_copied_although_they_are_not_announced(sides, monkeypatch):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", 1)
    sides.change("XADD small 1 f v", "XGROUP CREATE small g 0", "XREADGROUP GROUP g c STREAMS small >")
    sides.change("COPY small large", "XADD large 2 f v")
    with sides.following() as follower:
        sides.change("XACK small g 1", "XCLAIM large g d 0 1")
        follower.round()
    sides.assert_equal()


def test_a_key_that_expired_only_in_the_cluster_returns_whole(sides, monkeypatch):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", 1)
    sides.change("SADD session a b c")
    with sides.following() as follower:
        sides.change("PEXPIRE session 1000")
        follower.round()
        sides.change("PERSIST session", "SADD session d")
        wait_until("the key's expiry", lambda: sides.target.call("EXISTS", "session") == 0)
        follower.round()
    sides.assert_equal()


def test_a_write_during_the_last_round_prevents_the_cutover(sides, monkeypatch):
    with sides.following() as follower:
        take = sides.live.feed.take

        def take_and_write():
            names = take()
            sides.source.call("EVAL", "redis.call('INCR', 'late')", 0)
            return names

        monkeypatch.setattr(sides.live.feed, "take", take_and_write)
        assert follower.last_round() == ["INCR"]


def test_changes_without_names_need_a_full_pass(sides, monkeypatch):
    monkeypatch.setattr(feed, "MAX_BYTES", 250)
    for lines in (["MSET a 1 b 2 c 3 d 4"], ["SWAPDB 0 1"], ["FLUSHALL"], ["CONFIG RESETSTAT"]):
        with sides.following() as follower:
            sides.assert_equal()
            sides.change(*lines)
            with pytest.raises(FeedGap):
                follower.round()


def test_the_verification_names_keys_that_changed_unannounced(sides, monkeypatch):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", 2)
    sides.change("MSET string 1 deleted 1 same 1", "SADD large a b c", *["XADD stream * f v"] * 3)
    with sides.following() as follower:
        sides.change("INCR string", "DEL deleted", "SADD large d", "EXPIRE stream 1000")
        sides.live.feed.take()
        assert '4 keys, such as "deleted", "large", "stream", "string"' in refusal(lambda: follower.verify(0))


def test_the_cutover_compares_all_keys_if_notifications_may_be_incomplete(sides):
    sides.change("CONFIG SET notify-keyspace-events E$")
    sides.restrict(*READER, "-client", "+psubscribe", "&*")
    with sides.following() as follower:
        sides.change("SADD unannounced a")
        sides.cut_over(follower)
    sides.assert_equal()


def test_what_cannot_be_copied_is_named_until_it_is_gone(sides):
    too_long = b"x" * 1_100_000
    sides.source.pipeline([("SADD", "bad", "a", too_long), ("MSET", too_long, 1, "fine", 1)])
    sides.change("COPY fine far DB 20")
    with sides.following() as follower:
        follower.verify(0)
        summary = sides.cut_over(follower)
    assert (summary.copied, summary.failed) == (1, 3)
    assert {(one["database"], one["key"]) for one in summary.problems} > {(0, "bad"), (20, None)}
    assert sides.target.call("KEYS", "*") == [b"fine"]
    with sides.following() as follower:
        sides.source.pipeline([("SREM", "bad", too_long), ("DEL", too_long), ("SELECT", 20), ("MOVE", "far", 2)])
        assert sides.cut_over(follower).problems == []
    sides.assert_equal()


def test_a_slow_round_names_its_costliest_keys(sides, monkeypatch, capsys):
    monkeypatch.setattr(follower_module, "SLOW_ROUND_S", 0)
    with sides.following() as follower:
        sides.change("SET \x1b[2J value")
        monkeypatch.setattr(sides.console, "wait", lambda seconds: setattr(sides.console, "requests", 1))
        follower.follow()
    [line] = [line for line in capsys.readouterr().out.splitlines() if line.startswith("cannot keep up")]
    assert '"\\x1b[2J" in database 0' in line


def test_every_kind_of_request_to_the_cluster_survives_a_lost_reply(sides, monkeypatch):
    exchange, lost = Connection._exchange, set()
    names = rb"[Rr]AFTKV\.(?!ONCE|SESSION)[A-Z.]+|FUNCTION|SCAN|XINFO|XPENDING|GETRANGE"

    def lose_first_reply(connection, effect):
        is_cluster = sides.target.address.endswith(f":{connection._socket.getpeername()[1]}")
        outcome = exchange(connection, effect)
        new = set(re.findall(names, effect.data)) - lost
        if not (is_cluster and new) or b"COMMAND" in effect.data:
            return outcome
        lost.update(new)
        return Broken("the connection was reset")

    fill(sides.source, 12)
    with monkeypatch.context() as patch:
        patch.setattr(keys, "PAGE_ELEMENTS", 1)
        patch.setattr(Connection, "_exchange", lose_first_reply)
        with sides.following() as follower:
            follower.verify(0)
            assert sides.cut_over(follower).problems == []
    assert {b"RAFTKV.STATUS", b"FUNCTION", b"RAFTKV.IMPORT"} <= lost
    sides.assert_equal()
