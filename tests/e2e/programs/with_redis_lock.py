"""python-redis-lock, with contenders at two nodes."""

import sys
from concurrent.futures import ThreadPoolExecutor

import redis_lock
from redis import Redis

here, there = map(Redis.from_url, sys.argv[1:])

lock, rival = redis_lock.Lock(here, "report", id="ann", expire=60), redis_lock.Lock(there, "report")
assert lock.acquire(blocking=False)
assert not rival.acquire(blocking=False)
assert rival.get_owner_id() == "ann"
lock.extend(600)
assert there.ttl("lock:report") > 60
lock.release()
assert rival.acquire(blocking=False)
redis_lock.reset_all(here)
assert not rival.locked()


def count(connection):
    for _ in range(5):
        with redis_lock.Lock(connection, "counter", expire=60, auto_renewal=True):
            connection.set("n", int(connection.get("n") or 0) + 1)


with ThreadPoolExecutor() as pool:
    list(pool.map(count, [here, there, here, there]))
assert here.get("n") == b"20"
