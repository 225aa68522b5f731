"""Common Redis patterns with redis-py, which run on raftkv unchanged.

::

    raftkv cluster start
    python redis_patterns.py redis://127.0.0.1:7001
"""

# ruff: noqa: S101  # the assertions show the results

import json
import sys
import time
import uuid
from typing import Any

import redis
from redis.backoff import ExponentialBackoff
from redis.retry import Retry


def counters(r: Any) -> None:
    """Counters."""
    r.delete("page:home", "stats")
    r.incr("page:home")
    r.incrby("page:home", 9)
    r.hincrby("stats", "logins", 2)
    assert (r.get("page:home"), r.hgetall("stats")) == ("10", {"logins": "2"})


def leaderboard(r: Any) -> None:
    """A leaderboard."""
    r.delete("scores")
    r.zadd("scores", {"ann": 30, "bob": 10, "cleo": 20})
    r.zincrby("scores", 25, "bob")
    assert r.zrevrange("scores", 0, 1, withscores=True) == [("bob", 35.0), ("ann", 30.0)]
    assert r.zrevrank("scores", "cleo") == 2


def rate_limits(r: Any) -> None:
    """Rate limits, with a fixed and a sliding window."""

    def may_fixed(user: str, most: int, seconds: int) -> bool:
        with r.pipeline() as p:
            p.incr(f"rate:{user}").expire(f"rate:{user}", seconds, nx=True)
            return int(p.execute()[0]) <= most

    def may_sliding(user: str, most: int, seconds: int) -> bool:
        now = time.time()
        with r.pipeline() as p:
            p.zremrangebyscore(f"recent:{user}", 0, now - seconds)
            p.zadd(f"recent:{user}", {uuid.uuid4().hex: now})
            p.zcard(f"recent:{user}")
            p.expire(f"recent:{user}", seconds)
            return int(p.execute()[2]) <= most

    r.delete("rate:ann", "recent:ann")
    assert [may_fixed("ann", 2, 600) for _ in range(3)] == [True, True, False]
    assert [may_sliding("ann", 2, 600) for _ in range(3)] == [True, True, False]


def queues(r: Any) -> None:
    """A queue, and a reliable queue that keeps each job until it is done."""
    r.delete("jobs", "taken")
    r.rpush("jobs", "first", "second")
    assert r.blpop(["urgent", "jobs"], timeout=5) == ("jobs", "first")
    job = r.blmove("jobs", "taken", timeout=5, src="LEFT", dest="RIGHT")
    assert job == "second"
    r.lrem("taken", 1, job)


def cache(r: Any) -> None:
    """A cache."""

    def profile(user: int) -> dict[str, object]:
        kept = r.get(f"profile:{user}")
        if kept is not None:
            return dict(json.loads(kept))
        made: dict[str, object] = {"id": user, "name": "Ann"}
        r.set(f"profile:{user}", json.dumps(made), ex=600)
        return made

    r.delete("profile:7")
    assert profile(7) == profile(7) == {"id": 7, "name": "Ann"}
    assert 0 < r.ttl("profile:7") <= 600


def messages(r: Any) -> None:
    """Publish and subscribe."""
    with r.pubsub(ignore_subscribe_messages=True) as p:
        p.subscribe("news")
        while not p.subscribed or r.pubsub_numsub("news")[0][1] == 0:
            p.get_message(timeout=1)
        r.publish("news", "hello")
        message = None
        while message is None:
            message = p.get_message(timeout=10)
        assert message["data"] == "hello"


def transaction(r: Any) -> None:
    """An optimistic transaction."""

    def withdraw(account: str, amount: int) -> bool:
        with r.pipeline() as p:
            while True:
                try:
                    p.watch(account)
                    left = int(p.get(account) or 0) - amount
                    if left < 0:
                        return False
                    p.multi()
                    p.set(account, left).rpush(f"{account}:log", -amount)
                    p.execute()
                    return True
                except redis.WatchError:
                    continue

    r.set("account", 100)
    assert (withdraw("account", 70), withdraw("account", 70), r.get("account")) == (True, False, "30")


def scanning(r: Any) -> None:
    """Scanning keys."""
    for number in range(30):
        r.set(f"session:{number}", number)
    assert sum(1 for _ in r.scan_iter(match="session:*", count=10)) == 30
    r.delete(*r.scan_iter(match="session:*"))


def locking(r: Any) -> None:
    """A lock with a timeout."""
    with r.lock("lock:report", timeout=60, blocking_timeout=30) as lock:
        assert lock.owned()
        lock.extend(30)
    assert not r.exists("lock:report")


def event_log(r: Any) -> None:
    """An event log."""
    r.delete("events")
    for user in ("ann", "bob", "cleo"):
        r.xadd("events", {"kind": "login", "user": user}, maxlen=1000)
    seen, users = "0", list[str]()
    while len(users) < 3:
        for _, entries in r.xread({"events": seen}, count=2, block=5000):
            users += [fields["user"] for _, fields in entries]
            seen = entries[-1][0]
    assert users == ["ann", "bob", "cleo"]


PATTERNS = (counters, leaderboard, rate_limits, queues, cache, messages, transaction, scanning, locking, event_log)


def main(url: str) -> None:
    """Run all patterns at the node `url`."""
    retry = Retry(ExponentialBackoff(cap=1, base=0.05), 10)
    with redis.Redis.from_url(url, decode_responses=True, retry=retry) as r:
        for pattern in PATTERNS:
            pattern(r)


if __name__ == "__main__":
    main(sys.argv[1] if sys.argv[1:] else "redis://127.0.0.1:7001")
