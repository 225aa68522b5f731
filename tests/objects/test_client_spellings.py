"""The client takes redis-py's everyday spellings."""

from datetime import UTC, datetime, timedelta

import pytest
import redis


def _calls(client):
    return [
        client.flushdb(), client.setex("a", 100, 1), client.setex("b", timedelta(hours=1), 2), client.psetex("c", 99_000, 3),
        client.setnx("a", 0), client.setnx("d", 4), client.set("a", 1, keepttl=True), 0 < client.ttl("a") <= 100,
        client.incrby("a", 5), client.incr("a", 2), client.decrby("a"), client.decr("a", 3), client.incrbyfloat("b", 0.5),
        client.mget(["a", "none"]), client.mget(["a"], "b"), client.mget("a", 1), client.mget([]),
        sorted(client.keys()), client.keys("a*"), list(client.scan_iter("b*")), client.unlink("c", "none"),
        client.expireat("d", datetime(2001, 1, 1, tzinfo=UTC)), client.exists("d"),
        client.hset("h", "a", 1), client.hmget("h", "a", "b"), client.zadd("z", {"a": 1, "b": 2}), client.zrevrange("z", 0, -1),
    ]  # fmt: skip


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_same_calls_have_the_same_results(node):
    """Both clients use one node."""
    with redis.Redis.from_url(node.url.replace("raftkv:", "redis:").partition("?")[0]) as theirs:
        assert _calls(node.client) == _calls(theirs)
