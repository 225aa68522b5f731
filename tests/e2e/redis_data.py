"""Runs a real Redis, fills a server with every type, and reads all its keys for a comparison."""

import shutil
import subprocess
import time
from contextlib import contextmanager, suppress

import pytest

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until

READS = {
    b"string": lambda call, key: call("GET", key),
    b"list": lambda call, key: call("LRANGE", key, 0, -1),
    b"set": lambda call, key: set(call("SMEMBERS", key)),
    b"zset": lambda call, key: {m: float(s) for m, s in pairs(call("ZRANGE", key, 0, -1, "WITHSCORES")).items()},
    b"hash": lambda call, key: read_hash(call, key),
    b"stream": lambda call, key: read_stream(call, key),
}


def pairs(items):
    return dict(zip(items[::2], items[1::2], strict=True))


def read_hash(call, key):
    fields, times = pairs(call("HGETALL", key)), {}
    with suppress(ReplyError):  # the server has no TTLs of fields
        times = dict(zip(fields, call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields), strict=True))
    return fields, {field: ms for field, ms in times.items() if ms > 0}


def read_stream(call, key):
    info = pairs(call("XINFO", "STREAM", key))
    groups = {}
    for group in map(pairs, call("XINFO", "GROUPS", key)):
        name = group[b"name"]
        consumers = {pairs(each)[b"name"] for each in call("XINFO", "CONSUMERS", key, name)} - {b""}
        pending = [(entry[0], entry[1], entry[3]) for entry in call("XPENDING", key, name, "-", "+", 100_000)]
        groups[name] = group[b"last-delivered-id"], group[b"entries-read"], consumers, pending
    counters = [info[name] for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
    return call("XRANGE", key, "-", "+"), counters, groups


def contents(connection):
    """Return every key of databases 0 to 15, with its value and expiry time."""
    found, call = {}, connection.call
    for number in reversed(range(16)):
        call("SELECT", number)
        for key in call("KEYS", "*"):
            found[number, key] = READS[call("TYPE", key)](call, key), call("PEXPIRETIME", key)
    return found


@contextmanager
def running_redis(directory, *options):
    """Yield a connection to a new server."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    port = Ports.free(1).client[0]

    def connect():
        with suppress(Unreachable):
            return DirectConnection(f"{HOST}:{port}", timeout_s=30)

    command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", "", "--databases", "32", *options]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            with wait_until("redis-server", connect, 30) as connection:
                yield connection
        finally:
            process.kill()


def load(server, commands):
    """Send the bytes `commands` to the server of a connection, with `redis-cli --pipe`."""
    host, _, port = server.address.partition(":")
    command = ["redis-cli", "-h", host, "-p", port, "--pipe"]
    done = subprocess.run(command, input=commands, capture_output=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr[:1000]


def fill(source, count):
    """Create every type in two databases, with `count` elements in each collection."""
    names = [b"m\xff%d" % number for number in range(count)]
    later_ms = int(time.time()) * 1000 + 3_600_000
    requests = [
        ("SET", b"\xff\0", b"\r\n"), ("SET", "", ""), ("SET", "expiring", "v", "PXAT", later_ms), ("PFADD", "hll", "a"),
        ("RPUSH", "list", b"x" * 16_378, *names), ("SADD", "set", *names), ("SADD", "integers", *range(count)),
        ("HSET", "hash", *(part for name in names for part in (name, name * 2))), ("PEXPIREAT", "hash", later_ms),
        ("ZADD", "zset", "-inf", "low", *(part for at, name in enumerate(names) for part in (repr(at / 3), name))),
        ("SELECT", 7), ("XGROUP", "CREATE", "empty", "g", "$", "MKSTREAM"),
        *(("XADD", "stream", f"{at + 1}-1", "f", name) for at, name in enumerate(names)),
        ("XGROUP", "CREATE", "stream", "g", "0"), ("XGROUP", "CREATE", "stream", "h", "$"),
        ("XGROUP", "CREATECONSUMER", "stream", "g", "idle"),
        ("XREADGROUP", "GROUP", "g", "c", "COUNT", count - 2, "STREAMS", "stream", ">"),
        ("XCLAIM", "stream", "g", "d", 0, "6-1"), ("XACK", "stream", "g", "7-1"),
        ("XTRIM", "stream", "MINID", "3"), ("COPY", "stream", "trimmed"), ("XDEL", "stream", "5-1", f"{count}-1"),
        ("SELECT", 0),
    ]  # fmt: skip
    assert not [reply for reply in source.pipeline(requests) if isinstance(reply, ReplyError)]
    source.pipeline([  # only recent servers know these
        ("HPEXPIREAT", "hash", later_ms - 5, "FIELDS", 2, *names[:2]),
        ("SELECT", 7), ("XNACK", "stream", "g", "FAIL", "IDS", 1, "8-1"), ("SELECT", 0),
    ])  # fmt: skip
