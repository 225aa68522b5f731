"""`raftkv import redis` from a real server: the redis-server that comes first in PATH, which may also be Valkey."""

import json
import shutil
import subprocess
import time
from contextlib import contextmanager, suppress

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import InvalidSettings, ReplyError
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from raftkv_cli.redis_import import copier
from raftkv_cli.redis_import.source import PageSize, parse_source_url
from tests.tls.certificates import write_certificates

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
        pending = [(entry[0], entry[1], entry[3]) for entry in call("XPENDING", key, name, "-", "+", 10_000)]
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


@pytest.fixture
def source(tmp_path):
    with running_redis(tmp_path) as connection:
        yield connection


@pytest.fixture
def target(cluster):
    with cluster.connect(cluster.wait_for_leader()) as connection:
        connection.call("FLUSHALL")  # waiting for the leader writes a key
        yield connection


def run_import(url, address, *options):
    return CliRunner().invoke(main, ["import", "redis", url, "--server", address, *map(str, options)])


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


@pytest.mark.long
@pytest.mark.harmless
@pytest.mark.parametrize(
    ("count", "forbidden"),
    [(12, ()), (12, ("-dump", "-info", "-watch")), pytest.param(2500, (), marks=pytest.mark.exhaustive)],
    ids=["whole", "without-dump", "large"],
)
def test_every_type_is_copied_exactly(source, target, count, forbidden):
    """With databases, TTLs, groups, and pending entries that have left their stream. The source stays as it was."""
    fill(source, count)
    expected = contents(source)
    source.call("ACL", "SETUSER", "reader", "on", ">p@ss", "~*", "+@all", "-@write", *forbidden)
    result = run_import(f"redis://reader:p%40ss@{source.address}", target.address)
    assert (result.exit_code, result.output) == (0, f"copied {len(expected)} keys\n")
    assert contents(target) == expected == contents(source)


@pytest.mark.long
@pytest.mark.harmless
def test_what_cannot_be_copied_is_reported(source, target):
    """The other keys are copied, no partial key remains, and a key's name cannot control the terminal."""
    source.pipeline([
        ("SET", "fine", 1), ("SET", "taken", "new"), ("SADD", "\x1b[2J", "a", b"x" * 70_000),
        ("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() return 1 end)"),
        ("SELECT", 20), ("SET", "far", 1),
    ])  # fmt: skip
    target.call("SET", "taken", "old")
    result = run_import(source.address, target.address, "--json")
    summary = json.loads(result.stdout)
    assert (result.exit_code, summary["copied"], summary["failed"]) == (1, 1, 3)
    places = {(problem["database"], problem["key"]) for problem in summary["problems"]}
    assert places == {(None, None), (0, "taken"), (0, "\\x1b[2J"), (20, None)}
    assert len(result.stderr.splitlines()) == 4
    assert "\x1b" not in result.output
    assert contents(target) == {(0, b"fine"): (b"1", -1), (0, b"taken"): (b"old", -1)}
    source.call("FUNCTION", "FLUSH")
    assert run_import(f"{source.address}/20", target.address, "--db", 3).exit_code == 0
    run_import(f"{source.address}/0", target.address, "--replace")
    assert contents(target).items() >= {((3, b"far"), (b"1", -1)), ((0, b"taken"), (b"new", -1))}


@pytest.mark.long
@pytest.mark.harmless
@pytest.mark.parametrize(("changes", "exit_code"), [(1, 0), (3, 1)])
def test_a_list_that_changes_is_read_again(source, target, monkeypatch, changes, exit_code):
    """A pop moves all positions, so pages would skip an element. A list that never rests is reported."""
    source.call("RPUSH", "list", *range(1100))
    lists, pops = copier._COLLECTIONS[b"list"], [("LPOP", "list")] * changes

    def popping(*arguments):
        requests = lists.requests(*arguments)
        yield next(requests)
        if pops:
            source.call(*pops.pop())
        yield from requests

    monkeypatch.setitem(copier._COLLECTIONS, b"list", lists._replace(requests=popping))
    assert run_import(source.address, target.address).exit_code == exit_code
    assert (contents(target) == contents(source)) is (exit_code == 0)


@pytest.mark.exhaustive
def test_both_sides_may_need_tls_and_a_password(tmp_path):
    """A wrong password fails without being shown."""
    files, ports = write_certificates(tmp_path), Ports.free(2)
    (tmp_path / "source-password").write_text("\ufeffsource secret\r\n")
    (tmp_path / "password").write_text("a long cluster password\n")
    tls = f"--tls-port {ports.client[1]} --tls-cert-file node.crt --tls-key-file node.key --tls-ca-cert-file ca.crt"
    address, url = f"{HOST}:{ports.client[0]}", f"rediss://{HOST}:{ports.client[1]}"
    options = [
        "--source-tls-ca", files / "ca.crt", "--source-tls-cert", files / "client.crt",
        "--source-tls-key", files / "client.key", "--tls-ca", files / "ca.crt", "--password-file", files / "password",
    ]  # fmt: skip
    with (
        running_redis(tmp_path, *tls.split(), "--requirepass", "source secret") as source,
        raftkv.Node(
            tmp_path / "data", client=address, peer=f"{HOST}:{ports.peer[0]}", password="a long cluster password",
            tls_ca=files / "ca.crt", tls_cert=files / "node.crt", tls_key=files / "node.key",
        ),
    ):  # fmt: skip
        source.pipeline([("AUTH", "source secret"), ("SET", "k", "v")])
        refused = run_import(url.replace("//", "//:hunter2@"), address, *options)
        assert refused.exit_code == 1
        assert "WRONGPASS" in refused.output
        assert "hunter2" not in refused.output
        result = run_import(url, address, *options, "--source-password-file", tmp_path / "source-password")
        assert (result.exit_code, result.output) == (0, "copied 1 key\n")


@pytest.mark.parametrize(
    ("url", "address", "database", "password"),
    [
        ("redis://cache", "cache:6379", None, None),
        ("cache:7000/0", "cache:7000", 0, None),
        ("VALKEY://:p%2F@[::1]/40", "[::1]:6379", 40, "p/"),
        ("redis://cache/?db=2", "cache:6379", 2, None),
    ],
)
def test_a_source_url_has_the_defaults_of_redis(url, address, database, password):
    """The port is 6379, and any database can be named."""
    settings, found = parse_source_url(url, None, None, [None] * 3)
    assert (str(settings.addresses[0]), found, settings.password) == (address, database, password)


@pytest.mark.parametrize("url", ["", "http://:hunter2@h", "redis://a,b", "redis://h/x", "redis://:hunter2/@h", "h:0"])
def test_a_malformed_source_url_is_refused(url):
    """The message does not show the password."""
    with pytest.raises(InvalidSettings) as raised:
        parse_source_url(url, None, None, [None] * 3)
    assert "hunter2" not in str(raised.value)


def test_pages_adapt_to_the_size_of_the_elements():
    """Small elements come 1,000 at a time, and large ones singly."""
    size = PageSize()
    for element_bytes, count in ((10, 1000), (100_000, 10), (5_000_000, 1)):
        for _ in range(12):
            size.adjust(size.count * element_bytes)
        assert size.count == count
