"""redis-py waits for a job while the node at the given address empties its cache. Prints redis-py's version."""

import sys

import redis
from redis.cache import CacheConfig

KEYS = [f"product:{number}" for number in range(10_000)]


def main(url):
    writer = redis.Redis.from_url(url)
    reader = redis.Redis.from_url(url, protocol=3, cache_config=CacheConfig(), single_connection_client=True)
    writer.mset(dict.fromkeys(KEYS, "old"))
    assert set(reader.mget(KEYS)) == {b"old"}

    reader.connection.send_command("BLPOP", "jobs", 0)
    writer.swapdb(0, 1)
    writer.rpush("jobs", "job")
    assert reader.connection.read_response() == [b"jobs", b"job"]
    assert set(reader.mget(KEYS)) == {None}
    sys.stdout.write(redis.__version__)


if __name__ == "__main__":
    main(f"redis://{sys.argv[1]}")
