"""Generates the command reference from the command table."""

from typing import Final

from raftkv.kv.command import Kind, Spec
from raftkv.kv.commands.table import SPECS
from tests.documents.markdown import table

_GROUPS: Final = {
    "string": "Strings",
    "generic": "Keys",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "geo": "Geospatial indexes",
    "stream": "Streams",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLog",
    "transactions": "Transactions",
    "pubsub": "Publish and subscribe",
    "scripting": "Scripts",
    "connection": "Connections",
    "server": "Server",
    "cluster": "Cluster",
    "raftkv": "raftkv extensions",
}

OF_REDIS: Final = {
    "string": "append decr decrby get getdel getex getrange getset incr incrby incrbyfloat lcs mget mset msetnx psetex "
    "set setex setnx setrange strlen substr",
    "generic": "copy del dump exists expire expireat expiretime keys migrate move object persist pexpire pexpireat "
    "pexpiretime pttl randomkey rename renamenx restore scan sort sort_ro touch ttl type unlink wait",
    "hash": "hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx "
    "hstrlen hvals",
    "list": "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem "
    "lset ltrim rpop rpoplpush rpush rpushx",
    "set": "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove spop "
    "srandmember srem sscan sunion sunionstore",
    "sorted-set": "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore "
    "zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem "
    "zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore "
    "zunion zunionstore",
    "bitmap": "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
    "hyperloglog": "pfadd pfcount pfmerge",
    "geo": "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore",
    "stream": "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid "
    "xtrim",
    "transactions": "discard exec multi unwatch watch",
    "pubsub": "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    "scripting": "eval eval_ro evalsha evalsha_ro fcall fcall_ro function script",
    "connection": "auth client echo hello ping quit reset select",
    "server": "acl bgrewriteaof bgsave command config dbsize debug failover flushall flushdb info lastsave latency "
    "lolwut memory module monitor replicaof role save shutdown slaveof slowlog swapdb time",
    "cluster": "asking cluster readonly readwrite",
}
"""The commands of Redis 7.0, by group."""

_HEAD: Final = """# Commands

A node speaks RESP2 and RESP3. Replies and errors match Redis 7.0.15 unless the last column says otherwise, and the
tests compare them with a real `redis-server`. See also [Limits](limits.md) and the syntax of the
[`RAFTKV.*` commands](raftkv-commands.md).

| kind | where the command runs |
|---|---|
| write | on every node, through the replicated log |
| read | on the node that receives it, from its state; inside a transaction, through the log |
| node | on the node that receives it; it concerns that node or the connection |

## Main differences

- `CLIENT TRACKING ON` needs [`emulate_redis`](redis.md#emulating-redis-74).
- A blocked client is served after a push, and not atomically with it. Another client can see or take the element first.
- As in Redis, a small hash lists its fields in the order of insertion, and a set of up to 512 integers ascends. A hash
  is small while no field or value has had more than 64 bytes, and it has had at most 128 fields, or at most 512 in
  16 KiB. `CONFIG SET` does not change these limits.
- `ZRANK` and `ZREVRANK` accept `WITHSCORE`, and `HSCAN` accepts `NOVALUES`, as in later versions of Redis.
"""

_KINDS_BY_NAME: Final = {"exec": "write", "xread": "read; write with `BLOCK`"}
"""Commands that go through the log although their entry in the table does not say so."""

_FAILURES: Final = {
    "`keyspace`, `type/string`, `type/incr`, `type/list-2`, `type/list-3`, `type/set`, `type/zset`, `bitfield`, "
    "`scan`, `expire`, `type/stream-cgroups`, `protocol`, `quit`, `info-command`, `sort`, `pubsub`, `geo`": "none",
    "`type/hash`": '"Hash ziplist of various encodings": `CONFIG SET` does not raise the limits of a small hash',
    "`type/list`": '"Linked LMOVEs" and "Circular BRPOPLPUSH", sometimes: a pushed element is visible until the '
    "blocked client has popped it",
    "`type/stream`": "`~` trims exactly, not by whole radix tree nodes",
    "`hyperloglog`": "`PFDEBUG` and `PFSELFTEST` are missing, and `PFCOUNT` does not cache its result in the value",
    "`dump`": "`MIGRATE` is missing",
    "`multi`": "the tests of script timeouts: the `EXECABORT` error does not mention `BUSY`",
    "`bitops`": "`INFO` does not count changes since the last save",
    "`other`": "`RESET` after `CLIENT TRACKING`, without `emulate_redis`",
    "`tracking`": "with `emulate_redis`, only the test of eviction",
    "`introspection`": "`MONITOR` does not show the calls of a script or function; unsupported `CONFIG` parameters, and "
    "the query buffer size in `CLIENT LIST`",
    "`introspection-2`": "idle times and missing commands",
    "`querybuf`": "all: `CLIENT LIST` does not report buffer sizes",
    "`lazyfree`": "all: a request exceeds the limit on arguments",
    "`limits`, `info`, `wait`, `networking`, `auth`, `acl`": "skipped, because each test starts its own server",
}
"""The tests that fail in each unit of Redis's own suite."""

_SUITE: Final = """## Redis's own test suite

The tests of Redis 7.0.15 can run against any node of a running cluster:

```sh
./runtest --host 127.0.0.1 --port 7001 --singledb --ignore-encoding --ignore-digest --no-latency --durable \\
    --tags "-needs:repl -needs:debug -needs:config-maxmemory -needs:config-resetstat -needs:save" \\
    --single unit/type/string
```

The tags exclude tests of Redis's memory, files and replication. Scripts and functions have
[their own results](../internals/testing.md#scripts). The unit for latency needs missing features, and those for ACL users
and the slow log were not run. The fuzz and stress
tests, the `SCAN` regression test, the large `SORT`s and `PFCOUNT multiple-keys merge` were skipped, because they send
tens of thousands of sequential writes that each wait for an fsync. Of the remaining tests, these fail:
"""

_KINDS: Final = {Kind.READ: "read", Kind.WRITE: "write", Kind.CONNECTION: "node"}


def render() -> str:
    """Return the page."""
    lines = [_HEAD]
    for group, title in _GROUPS.items():
        rows = [_row(spec) for spec in SPECS.values() if _group(spec) == group]
        lines += [f"## {title}", "", *table(("command", "kind", "description", "differences from Redis"), rows)]
        if missing := [name for name in OF_REDIS.get(group, "").split() if name not in SPECS]:
            lines += [f"Not supported: {_listed(missing)}.", ""]
    return "\n".join([*lines, _SUITE, *table(("unit", "failures"), _FAILURES.items())])


def _row(spec: Spec) -> tuple[str, ...]:
    return f"`{spec.name.upper()}`", _KINDS_BY_NAME.get(spec.name, _KINDS[spec.kind]), spec.summary, spec.differs


def _group(spec: Spec) -> str:
    return "raftkv" if spec.name.startswith("raftkv.") else spec.group


def _listed(names: list[str]) -> str:
    return ", ".join(f"`{name.upper()}`" for name in names)
