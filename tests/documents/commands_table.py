"""Writes docs/reference/commands.md from the table of commands: `python -m tests.documents.commands_table`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftkv.kv.command import MAX_KEY_BYTES, Kind, Spec
from raftkv.kv.commands.table import SPECS
from raftkv.kv.cost_limits import LONG_BYTES, MAX_ANSWERED_BYTES, MAX_HELD_BYTES, MAX_STEPS
from raftkv.server.settings import Limits

PATH: Final = Path(__file__).parents[2] / "docs/reference/commands.md"

_GROUPS: Final = {
    "string": "Strings",
    "generic": "Keys",
    "hash": "Hashes",
    "list": "Lists",
    "set": "Sets",
    "sorted-set": "Sorted sets",
    "stream": "Streams",
    "bitmap": "Bitmaps",
    "hyperloglog": "HyperLogLog",
    "transactions": "Transactions",
    "pubsub": "Publish and subscribe",
    "scripting": "Scripts",
    "connection": "Connections",
    "server": "Server",
    "cluster": "Cluster",
    "raftkv": "Commands of raftkv's own",
}

OF_REDIS: Final = {
    "string": "append decr decrby get getdel getex getrange getset incr incrby incrbyfloat lcs mget mset msetnx psetex set setex setnx "
    "setrange strlen substr",
    "generic": "copy del dump exists expire expireat expiretime keys migrate move object persist pexpire pexpireat pexpiretime pttl "
    "randomkey rename renamenx restore scan sort sort_ro touch ttl type unlink wait",
    "hash": "hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx hstrlen hvals",
    "list": "blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim rpop "
    "rpoplpush rpush rpushx",
    "set": "sadd scard sdiff sdiffstore sinter sintercard sinterstore sismember smembers smismember smove spop srandmember srem sscan "
    "sunion sunionstore",
    "sorted-set": "bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop "
    "zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank "
    "zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore",
    "bitmap": "bitcount bitfield bitfield_ro bitop bitpos getbit setbit",
    "hyperloglog": "pfadd pfcount pfmerge",
    "geo": "geoadd geodist geohash geopos georadius georadiusbymember geosearch geosearchstore",
    "stream": "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim",
    "transactions": "discard exec multi unwatch watch",
    "pubsub": "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    "scripting": "eval eval_ro evalsha evalsha_ro fcall fcall_ro function script",
    "connection": "auth client echo hello ping quit reset select",
    "server": "acl bgrewriteaof bgsave command config dbsize debug failover flushall flushdb info lastsave latency lolwut memory module "
    "monitor replicaof role save shutdown slaveof slowlog swapdb time",
    "cluster": "asking cluster readonly readwrite",
}
"""What Redis 7.0 has."""

_HEAD: Final = f"""# Commands

What a Redis client can ask of a raftkv node, in RESP2 and RESP3. Replies and errors are those of Redis 7.0.15 unless the last column says
otherwise; the test suite compares them with a real `redis-server`. *Write* commands go through the replicated log and *read* commands
are answered from a node's state, with the guarantees of [reliability.md](reliability.md#what-is-promised); *node* commands
concern the connection, or the node that holds it.

A request has at most {Limits.max_request_arguments:,} arguments, where Redis takes 1,048,576: one with more ends its connection, so split
it. A key has at most {MAX_KEY_BYTES:,} bytes, and a write or a whole transaction at most {Limits.max_entry_bytes >> 20} MiB.

A pipeline of reads may be of any length, and its replies of any size: a node makes them as fast as the client reads them. Who reads only
when he has sent all may send {Limits.max_bytes_in_flight >> 21} MiB of requests, or less while others do the same. A read that would take a
node minutes, such as one that intersects many large sets, is refused.

No command is refused because of other commands: those that do not fit one log entry are applied in the next, in order. One write, or one
whole transaction, has the limits below. Beyond them it fails with an error that names the limit, and has no effect.

- {MAX_STEPS:,} steps on elements and long values. Visiting an element is one step, plus one for every 512 bytes of it; the tables count
  elements in the same way. Reading or rewriting 4 KiB of a long value is one step.
- About a second of other computation, such as looking up long names, compiling patterns and decoding HyperLogLogs.
- {MAX_HELD_BYTES >> 20} MiB of existing values rewritten.
- {MAX_ANSWERED_BYTES >> 20} MiB returned in values of more than {LONG_BYTES >> 10} KiB.

While a cluster is at machine version 1, the commands of one entry share these limits, and a command beyond them is refused and can be sent
again. Commands whose cost that version cannot limit are refused until the upgrade is complete: `SORT` and `SORT_RO` with a pattern of more
than 4 KiB or more than 8 `GET`s without `*`, looping scripts with an argument of more than 4 KiB, and `XREADGROUP` whose names, repeated
for each stream, exceed 16 MiB.

This page is made from the table of commands by `python -m tests.documents.commands_table`.
"""

_FAILURES: Final = {
    "`keyspace`, `type/string`, `type/incr`, `type/list-2`, `type/list-3`, `type/set`, `type/zset`, `bitfield`, `scan`, `expire`, "
    "`type/stream-cgroups`, `protocol`, `quit`, `info-command`": "nothing",
    "`type/hash`": '"Hash ziplist of various encodings": fields are not in the order in which they were set',
    "`type/list`": '"Linked LMOVEs" and "Circular BRPOPLPUSH", at times: an element that was pushed is seen until the client who waits for '
    "it has taken it",
    "`type/stream`": "by `~` a stream is cut as far as it says, and not by whole nodes",
    "`hyperloglog`": "`PFDEBUG` and `PFSELFTEST`, which are not here; the value does not keep what `PFCOUNT` has answered",
    "`sort`": "sorting from a script",
    "`dump`": "`MIGRATE`, which is not here",
    "`multi`": "the tests on script timeouts, as there are no such scripts",
    "`pubsub`": "keyspace notifications: there are none",
    "`bitops`": "INFO does not count changes since the last save",
    "`other`": "RESET after `CLIENT TRACKING` and `ACL SETUSER`",
    "`introspection`": "scripts; `CONFIG SET` of what cannot be set here, and parameters that are not here; the size of the query buffer "
    "in `CLIENT LIST`",
    "`introspection-2`": "idle times; `COMMAND GETKEYSANDFLAGS`; commands that are not here",
    "`querybuf`": "all: `CLIENT LIST` does not tell the size of a buffer",
    "`lazyfree`": "all: a request has more than 65,536 arguments",
    "`limits`, `info`, `wait`, `networking`, `auth`, `acl`": "nothing, for each test in them starts a server of its own and is left out",
}
"""What fails in which units of Redis's own tests."""

_SUITE: Final = """## Redis's own test suite

The tests of Redis 7.0.15 can be run against a server that is there already, so against any node of a cluster of any size:

    ./runtest --host 127.0.0.1 --port 7001 --singledb --ignore-encoding --ignore-digest --no-latency --durable \\
        --tags "-needs:repl -needs:debug -needs:config-maxmemory -needs:config-resetstat -needs:save" --single unit/type/string

The tags leave out what is about the memory, the files and the replication of a Redis server. Of what is left, these fail:

| unit | what fails, and why |
|---|---|
{failures}

Units on geo, scripts, functions, ACL users, latency and slow logs ask for what is not here. The tests that fuzz or stress, `SCAN regression
test for issue #4906` and `PFCOUNT multiple-keys merge` were left out (`--skiptest`): they send tens of thousands of writes, each when the
one before has been answered, and every one of them waits for disks.
"""

_KINDS: Final = {Kind.READ: "read", Kind.WRITE: "write", Kind.CONNECTION: "node"}


def render() -> str:
    """The page."""
    lines = [_HEAD]
    for group, title in _GROUPS.items():
        specs = [spec for spec in SPECS.values() if _group(spec) == group]
        missing = [name for name in OF_REDIS.get(group, "").split() if name not in SPECS]
        if not specs and not missing:
            continue
        lines += [f"## {title}", ""]
        if specs:
            lines += ["| command | kind | what it does | unlike Redis |", "|---|---|---|---|"]
            lines += [
                f"| `{spec.name.upper()}` | {_KINDS[spec.kind]} | {spec.summary} | {spec.differs} |" for spec in specs
            ]
            lines.append("")
        if missing:
            lines += [f"Not there: {_listed(missing)}.", ""]
    failures = "\n".join(f"| {units} | {what} |" for units, what in _FAILURES.items())
    lines += [_SUITE.replace("{failures}", failures), "## What there is nothing of", ""]
    lines += [f"- {group}: {_listed(names.split())}" for group, names in OF_REDIS.items() if group not in _GROUPS]
    return "\n".join(lines) + "\n"


def _group(spec: Spec) -> str:
    return "raftkv" if spec.name.startswith("raftkv.") else spec.group


def _listed(names: list[str]) -> str:
    return ", ".join(f"`{name.upper()}`" for name in names)


if __name__ == "__main__":
    PATH.write_text(render(), encoding="utf-8")
