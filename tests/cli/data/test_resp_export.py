"""`raftkv export --format resp`, loaded into a real Redis by `redis-cli --pipe`."""

import os
import random
import shutil

import hiredis
import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.transfer import records, resp_streams
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.compat.features import declare_tasks
from tests.e2e.redis_data import contents, fill, load, pairs, running_redis
from tests.objects.conftest import make_node as make_node
from tests.vectors import VECTORS

pytestmark = pytest.mark.long
DUMPS = sorted((VECTORS / "rdb").glob("*.rdb"))
LATER_MS = 4_000_000_000_000
SCORES = ("inf", "-inf", "0", "0.1", "5e-324", "1.7976931348623157e308", "9007199254740993", "-1e-7")


@pytest.fixture
def server(tmp_path):
    """A connection to an empty Redis that checks every payload of RESTORE."""
    with running_redis(tmp_path, "--sanitize-dump-payload", "yes") as connection:
        yield connection


def move_to_raftkv(cli, server, directory):
    server.call("SAVE")
    cli("import", directory / "dump.rdb")
    server.call("FLUSHALL")


def requests_in(commands):
    reader = hiredis.Reader()
    reader.feed(commands)
    return list(iter(reader.gets, False))


def random_request(rng):
    """Return a write to one of a few keys. Redis refuses some of those to streams."""

    def word():
        return rng.choice([b"", b"\r\n", b"007", b"%d" % rng.randint(-99, 99), rng.randbytes(rng.choice([1, 9, 300]))])

    kinds = ("string", "list", "set", "hash", "zset", "hll", "stream")
    keys = string, sequence, members, mapping, zset, hll, stream = [f"{kind}{rng.randrange(2)}" for kind in kinds]
    group, consumer, entry_id = rng.choice("gh"), rng.choice("abc"), f"1-{rng.randrange(20)}"
    requests = [
        ("SELECT", rng.choice([0, 1, 15])),
        ("SET", word(), word()),
        ("SETRANGE", string, rng.randrange(200_000), word()),
        ("LPUSH", sequence, word(), word()),
        ("SADD", members, word()),
        ("HSET", mapping, word(), word()),
        ("ZADD", zset, rng.choice(SCORES), word(), repr(rng.random()), word()),
        ("PFADD", hll, word()),
        ("PEXPIREAT", rng.choice(keys), LATER_MS + rng.randrange(1000)),
        ("PERSIST", rng.choice(keys)),
        ("XADD", stream, "1-*", word(), word()),
        ("XADD", stream, "MAXLEN", rng.randrange(30), "1-*", "same", word(), "same", word()),
        ("XDEL", stream, entry_id),
        ("XGROUP", "CREATE", stream, group, rng.choice("0$"), "MKSTREAM"),
        ("XREADGROUP", "GROUP", group, consumer, "COUNT", 3, "STREAMS", stream, ">"),
        ("XCLAIM", stream, group, consumer, 0, entry_id),
        ("XACK", stream, group, entry_id),
    ]
    return rng.choice(requests)


@pytest.mark.parametrize("count", [12, 2500, pytest.param(25_000, marks=pytest.mark.exhaustive)])
def test_every_type_returns_to_redis(cli, server, tmp_path, count):
    """A second load doubles nothing."""
    fill(server, count)
    before = contents(server)
    move_to_raftkv(cli, server, tmp_path)
    commands = cli("export", "--format", "resp").stdout_bytes
    for _ in range(2):
        load(server, commands)
        assert contents(server) == before


@pytest.mark.sample(6)
@pytest.mark.skipif(not DUMPS, reason=f"no RDB files at {VECTORS}; set RAFTKV_VECTORS")
@pytest.mark.parametrize("path", DUMPS or [None], ids=lambda path: path and path.stem)
def test_the_keys_of_an_rdb_file_return_to_redis(cli, tmp_path, path):
    """Redis's own digest of all databases is the same as after it has read the file itself."""
    shutil.copy(path, tmp_path / "dump.rdb")
    with running_redis(tmp_path, "--enable-debug-command", "local") as server:
        wait_until("the file", lambda: b"loading:0" in server.call("INFO", "persistence").split(), 30)
        before = contents(server), server.call("DEBUG", "DIGEST")
        cli("import", "redis", f"redis://{server.address}")
        server.call("FLUSHALL")
        load(server, cli("export", "--format", "resp").stdout_bytes)
        assert (contents(server), server.call("DEBUG", "DIGEST")) == before


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(30))
def test_random_data_returns_to_redis(cli, server, tmp_path, monkeypatch, seed):
    """With small thresholds, so that collections have several parts and groups are built in both ways."""
    rng = random.Random(seed)
    server.pipeline([random_request(rng) for _ in range(rng.randrange(200, 2000))])
    before = contents(server)
    move_to_raftkv(cli, server, tmp_path)
    monkeypatch.setattr(records, "PART_ELEMENTS", 5)
    for max_items in (0, 1000):
        monkeypatch.setattr(resp_streams, "MAX_RESTORED_ITEMS", max_items)
        server.call("FLUSHALL")
        load(server, cli("export", "--format", "resp").stdout_bytes)
        assert contents(server) == before


@pytest.mark.parametrize("max_items", [0, 1000])
def test_a_group_goes_on_where_it_was(cli, target, server, monkeypatch, max_items):
    """A pending entry keeps its delivery time. Old and recent servers encode a value of this length differently."""
    monkeypatch.setattr(resp_streams, "MAX_RESTORED_ITEMS", max_items)
    fields = [b"f", b"x" * 16_378]
    target.pipeline([("XADD", "s", entry_id, *fields) for entry_id in ("1-1", "2-1")])
    target.call("XGROUP", "CREATE", "s", "g", "1-1")
    target.call("XCLAIM", "s", "g", "c", 0, "1-1", "TIME", 12345, "RETRYCOUNT", 7, "FORCE")
    load(server, cli("export", "--format", "resp").stdout_bytes)
    [group] = pairs(server.call("XINFO", "STREAM", "s", "FULL"))[b"groups"]
    assert pairs(group)[b"pending"] == [[b"1-1", b"c", 12345, 7]]
    assert server.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">") == [[b"s", [[b"2-1", fields]]]]


def test_no_request_grows_with_its_collection(cli, target, monkeypatch):
    """That includes a stream's pending entries."""
    monkeypatch.setattr(records, "PART_ELEMENTS", 10)
    monkeypatch.setattr(resp_streams, "MAX_RESTORED_ITEMS", 10)
    fill(target, 300)
    target.call("LPOP", "list")  # its only long element
    requests = requests_in(cli("export", "--format", "resp").stdout_bytes)
    assert max(sum(map(len, request)) for request in requests) < 500


def test_a_collection_gets_its_ttl_last(cli, target, monkeypatch):
    """Otherwise a file that is loaded after that time would leave the later parts for ever."""
    monkeypatch.setattr(records, "PART_ELEMENTS", 1)
    target.pipeline([("RPUSH", "list", 1, 2), ("PEXPIREAT", "list", LATER_MS)])
    requests = requests_in(cli("export", "--format", "resp").stdout_bytes)
    assert [request[0] for request in requests] == [b"SELECT", b"DEL", b"RPUSH", b"RPUSH", b"PEXPIREAT"]


def test_one_database_replaces_only_its_own_keys(cli, target, server, tmp_path):
    """Also a key of another type."""
    target.pipeline([("SET", "left out", 1), ("SELECT", 3), ("SADD", "key", "new")])
    server.pipeline([("SET", "key", "kept"), ("SELECT", 3), ("MSET", "key", "old", "other", "kept")])
    before = contents(server)
    assert "database 3" in cli("export", tmp_path / "keys", "--format", "resp", "--db", 3).stderr
    load(server, (tmp_path / "keys").read_bytes())
    assert contents(server) == before | {(3, b"key"): ({b"new"}, -1)}


def test_ttls_of_fields_are_written_with_a_warning(cli, target, monkeypatch):
    """The installed Redis may predate them, so the node reads the commands back."""
    monkeypatch.setattr(records, "PART_ELEMENTS", 1)
    target.call("HSET", "cart", "a", 1, "b", 2, "c", 3)
    assert "TTL" not in cli("export", "--format", "resp").stderr
    target.call("HPEXPIREAT", "cart", LATER_MS, "FIELDS", 2, "a", "b")
    before, exported = contents(target), cli("export", "--format", "resp")
    assert '1 key, such as "cart"' in exported.stderr
    target.call("FLUSHALL")
    load(target, exported.stdout_bytes)
    assert contents(target) == before


def test_what_redis_cannot_hold_is_counted(make_node):
    """None of it becomes a key."""
    with make_node() as node:
        arguments = ["export", "--format", "resp", "--without-tasks", "--server", node.url]
        assert CliRunner().invoke(main, arguments).output == ""
        raftkv.Registry(node).put("config", "value")
        _, add, _ = declare_tasks(node)
        add.enqueue(1)
        node.client.execute("ACL", "SETUSER", "shop")
        with raftkv.Lock(node, "held"):
            exported = CliRunner().invoke(main, arguments)
            lines = CliRunner().invoke(main, ["export", "--server", node.url])
    assert "cluster's tasks (1), locks (1), leases (1), users (1);" in lines.stderr
    assert (exported.exit_code, exported.stdout_bytes) == (0, b"")
    assert "registry keys (1), tasks (1), locks (1), leases (1), users (1)" in exported.stderr


def test_an_export_and_its_import_fail_if_unfinished_tasks_are_left_out(make_node):
    """Both still copy every key."""

    def codes(*options):
        exported = CliRunner().invoke(main, ["export", "--server", node.url, *options])
        imported = CliRunner().invoke(main, ["import", "-", "--server", node.url], input=exported.stdout_bytes)
        assert ("1 already there" in imported.stdout) == ("--db" not in options)
        return exported.exit_code, imported.exit_code

    with make_node() as node:
        node.client.set("key", "value")
        tasks, add, _ = declare_tasks(node)
        waiting = add.options(delay=3600).enqueue(1)
        assert (codes(), codes("--without-tasks"), codes("--db", "1")) == ((1, 1), (0, 0), (0, 0))
        for options in (["--format", "resp"], ["--db", "0"]):
            assert CliRunner().invoke(main, ["export", "--server", node.url, *options]).exit_code == 1
        waiting.cancel()
        assert codes() == (0, 0)
        tasks.schedule("nightly", "0 3 * * *", add, args=[1])
        assert codes() == (1, 1)


def test_a_terminal_gets_no_raw_values(cli):
    """They could hold escape sequences."""
    controller, terminal = os.openpty()
    with open(controller, "rb"), open(terminal, "rb"):
        assert "redis-cli --pipe" in cli("export", os.ttyname(terminal), "--format", "resp", code=2).stderr
