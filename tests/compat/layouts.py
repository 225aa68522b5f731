"""Data in the layouts that release 0.3.0 added: packed rows, blobs and the effects of scripts. Runs on every later release."""

import hashlib
import random

from tests.compat.nodes import call

LARGE = random.Random(0).randbytes(1024) * 96
SCRIPT = "for n = 1, 200 do redis.call('zadd', KEYS[1], n, n); redis.call('hincrby', KEYS[2], n % 5, n) end"
WRITES = (
    "HSET counts starts 0", "HSET packed b 1 a 2 c 3", "HDEL packed a", "SADD numbers 10 9 -1", "SADD words b a",
    "ZADD scores 2 a 1 b", "HSET grown a 1", "HSET grown " + " ".join(f"f{number} {number}" for number in range(600)),
    "GEOADD places 13.36 38.11 Palermo 15.08 37.5 Catania", ["SET", "blob", LARGE], ["HSET", "blobs", "field", LARGE],
    ["EVAL", SCRIPT, 2, "scripted:zset", "scripted:hash"], "SET cached 1", "EXPIRE cached 5000000000",
)  # fmt: skip
READS = (
    "HGETALL packed", "SMEMBERS numbers", "SMEMBERS words", "ZSCAN scores 0", "HGETALL grown", "GEODIST places Palermo Catania",
    "GET blob", "HGET blobs field", "ZRANGE scripted:zset 0 -1 WITHSCORES", "ZRANK scripted:zset 150", "HGETALL scripted:hash",
    "GET cached",
)  # fmt: skip


def read(address):
    """A hash of the reply to each of `READS`."""
    replies = zip(READS, call(address, *READS), strict=True)
    return {request: hashlib.sha256(repr(reply).encode()).hexdigest() for request, reply in replies}
