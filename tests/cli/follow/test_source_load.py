"""An import keeps the source's replies small, and reads only the new entries of a stream."""

import os
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftkv.admin.redis_import import keys
from raftkv.admin.redis_import.collections import elements_of
from raftkv.admin.redis_import.connection import SourceConnection
from raftkv.admin.redis_import.follow.moving_lists import aligned_pages
from raftkv.admin.redis_import.free_memory import free_bytes
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.redis_import.source import SCRIPT, Source, parse_source_url
from raftkv.admin.redis_import.streams import entries_of
from raftkv.client.pool import Connection
from raftkv.errors import ReplyError
from tests.e2e.redis_data import running_redis
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.long
with_and_without_script = pytest.mark.parametrize("rule", ["+eval_ro", "-eval_ro"])
ELEMENT_BYTES = 50_000
ADD = {
    "list": lambda number, value: ("RPUSH", "k", value),
    "hash": lambda number, value: ("HSET", "k", number, value),
    "set": lambda number, value: ("SADD", "k", value),
    "zset": lambda number, value: ("ZADD", "k", number, value),
    "stream": lambda number, value: ("XADD", "k", "*", "f", value),
    "strings": lambda number, value: ("SET", number, value),
    "small lists": lambda number, value: ("RPUSH", number, value),
    "names": lambda number, value: ("SET", value, 1),
}


def size_of(reply):
    if isinstance(reply, list):
        return sum(map(size_of, reply))
    return len(reply) if isinstance(reply, bytes) else 0


def bytes_sent(sides):
    return ServerInfo(sides.source.call("INFO", "stats")).number("total_net_output_bytes")


def add_entries(sides, key, values):
    sides.change(*(f"XADD {key} 0-* f {value}" for value in values))


@pytest.mark.sample(3)
@pytest.mark.parametrize("kind", ADD)
def test_no_round_trip_takes_more_than_a_page_and_one_element(sides, monkeypatch, kind):
    """The large elements lie together between small ones, and the source has one page free."""
    small = [8] * (0 if kind in ("strings", "small lists", "names") else 600)
    sizes, exchange = [], Connection._exchange

    def measuring(connection, *arguments):
        is_source = sides.source.address.endswith(f":{connection._socket.getpeername()[1]}")
        replies = exchange(connection, *arguments)
        sizes.append(size_of(replies) if is_source else 0)
        return replies

    def add():
        lengths = [*small, *[ELEMENT_BYTES] * 40, *small]
        sides.source.call("CONFIG", "SET", "maxmemory", 0)
        sides.source.pipeline([ADD[kind](number, os.urandom(length)) for number, length in enumerate(lengths)])
        used = ServerInfo(sides.source.call("INFO", "memory")).number("used_memory")
        sides.source.call("CONFIG", "SET", "maxmemory", used + PAGE_BYTES)

    add()
    with monkeypatch.context() as patch:
        patch.setattr(Connection, "_exchange", measuring)
        with sides.following() as follower:
            add()
            follower.round()
    assert ELEMENT_BYTES <= max(sizes) <= PAGE_BYTES + ELEMENT_BYTES
    sides.assert_equal()


@pytest.mark.parametrize("shift", [-150, -2, 2, 150])
@with_and_without_script
def test_a_queue_that_shifts_between_pages_is_read_without_gaps(tmp_path, shift, rule):
    with running_redis(tmp_path) as server:
        jobs = [b"%300d" % number for number in range(5000)]
        server.call("RPUSH", "jobs", *jobs)
        server.call("ACL", "SETUSER", "default", "-info", rule)  # or one page would have all jobs
        settings, _ = parse_source_url(server.address, None, None, [None] * 3)
        read = []
        with SourceConnection(settings, DEADLINE_SECONDS) as connection:
            for page in aligned_pages(Source(connection), b"jobs"):
                read += page
                if shift > 0:
                    server.call("LPUSH", "jobs", *["new"] * shift)
                elif len(read) > 200:
                    server.call("LPOP", "jobs", -shift)
    assert read == jobs


def read_queue(directory, sizes, maxmemory, *rules):
    """Return the pages in which a list with elements of these sizes is read."""
    with running_redis(directory) as server:
        jobs = [os.urandom(size) for size in sizes]
        server.call("RPUSH", "jobs", *jobs)
        server.call("CONFIG", "SET", "maxmemory", maxmemory)
        server.call("ACL", "SETUSER", "default", *rules)
        settings, _ = parse_source_url(server.address, None, None, [None] * 3)
        with SourceConnection(settings, DEADLINE_SECONDS) as connection:
            pages = [*aligned_pages(Source(connection), b"jobs")]
    assert [job for page in pages for job in page] == jobs
    return pages


@pytest.mark.parametrize("maxmemory", [0, "1gb"])
@with_and_without_script
def test_a_queue_with_a_few_large_jobs_is_not_read_one_job_at_a_time(tmp_path, maxmemory, rule):
    sizes = [*[300] * 49, ELEMENT_BYTES] * 60
    assert len(read_queue(tmp_path, sizes, maxmemory, rule)) < len(sizes) / 10


@with_and_without_script
def test_a_long_queue_whose_jobs_have_grown_takes_few_round_trips(tmp_path, rule):
    """A plain import fails unless it reads a whole list between two changes."""
    assert len(read_queue(tmp_path, [*[100] * 15_000, *[1000] * 3000], 0, rule)) < 200


@pytest.mark.parametrize(("maxmemory", "rule"), [("8mb", "+info"), (0, "-info")])
def test_very_large_jobs_are_read_singly_unless_the_source_is_known_to_have_room(tmp_path, maxmemory, rule):
    pages = read_queue(tmp_path, [*[100] * 600, *[300_000] * 16], maxmemory, rule, "-eval_ro")
    assert max(map(size_of, pages)) <= PAGE_BYTES


SHAPES = {
    "mixed": [*[200] * 49, 20_000] * 66,
    "grown": [*[200] * 5000, *[1000] * 1000],
    "small": [40] * 50_000,
}


@pytest.mark.sample(5)
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("kind", ["list", "hash", "set", "zset", "stream"])
def test_a_key_of_2_mb_takes_few_pages_that_fit_in_the_free_memory(tmp_path, kind, shape):
    """Some entries of the stream are pending, which MEMORY USAGE counts too."""
    with running_redis(tmp_path) as server:
        server.pipeline([ADD[kind](number, os.urandom(size)) for number, size in enumerate(SHAPES[shape])])
        if kind == "stream":
            server.call("XGROUP", "CREATE", "k", "g", 0)
            server.call("XREADGROUP", "GROUP", "g", "c", "COUNT", 100, "STREAMS", "k", ">")
        used = ServerInfo(server.call("INFO", "memory")).number("used_memory")
        for maxmemory, max_pages in ((0, 40), (used + PAGE_BYTES, 200)):
            server.call("CONFIG", "SET", "maxmemory", maxmemory)
            with measured_source(server) as (source, sizes):
                elements = entries_of(source, b"k") if kind == "stream" else elements_of(source, b"k", kind)
                assert len(set(elements)) == len(SHAPES[shape])
            assert len(sizes) < max_pages
        assert max(sizes) < 0.75 * PAGE_BYTES


@contextmanager
def measured_source(server):
    """Yield a source, and a list that gets the bytes of each page of a collection."""
    settings, _ = parse_source_url(server.address, None, None, [None] * 3)
    sizes = []

    class Measured(Source):
        def call(self, *request):
            reply = super().call(*request)
            sizes.append(size_of(reply))
            return reply

    with SourceConnection(settings, DEADLINE_SECONDS) as connection:
        source = Measured(connection)
        source.log_in()
        yield source, sizes


@pytest.mark.parametrize(
    ("kind", "earlier"),
    [
        ("list", []),
        ("stream", []),
        ("stream", ["XADD k 1-1 f v", "XDEL k 1-1"]),
        ("stream", ["XADD k 1-1 f v", "XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >", "XTRIM k MAXLEN 0"]),
    ],
)
def test_adjacent_large_elements_fit_in_the_free_memory_without_the_script(tmp_path, kind, earlier):
    with running_redis(tmp_path, "--rename-command", "EVAL_RO", "") as server:
        for command in earlier:
            server.call(*command.split())
        server.pipeline([ADD[kind](0, os.urandom(size)) for size in [*[100] * 4000, *[100_000] * 30]])
        used = ServerInfo(server.call("INFO", "memory")).number("used_memory")
        server.call("CONFIG", "SET", "maxmemory", used + PAGE_BYTES)
        with measured_source(server) as (source, sizes):
            assert len([*(entries_of(source, b"k") if kind == "stream" else elements_of(source, b"k", kind))]) == 4030
        assert max(sizes) < PAGE_BYTES / 2


def read_all(source, kind):
    elements = entries_of(source, b"k") if kind == "stream" else elements_of(source, b"k", kind)
    return [element[-1] for element in elements]


@with_and_without_script
@pytest.mark.parametrize("kind", ["list", "stream"])
def test_a_second_burst_of_large_elements_fits_in_the_free_memory(tmp_path, kind, rule):
    values = [os.urandom(size) for size in [*[80_000] * 20, *[100] * 1000, *[80_000] * 50, *[100] * 1000]]
    with running_redis(tmp_path) as server:
        server.pipeline([ADD[kind](0, value) for value in values])
        server.call("ACL", "SETUSER", "default", "-config", "-info", rule)
        with measured_source(server) as (source, sizes):
            assert read_all(source, kind) == values
    assert max(sizes) < PAGE_BYTES
    assert len(sizes) < (100 if rule == "+eval_ro" else 2000)


def test_equal_jobs_are_read_exactly_although_the_overlap_fills_a_page(tmp_path):
    """A search for the latest job would find an earlier one."""
    jobs = [b"small"] * 20 + [b"x" * 200_000] * 3 + [b"small", b"y" * 2 * PAGE_BYTES, b""]
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.call("RPUSH", "k", *jobs, *jobs)
        server.call("ACL", "SETUSER", "default", "-info")
        assert [len(job) for page in aligned_pages(source, b"k") for job in page] == [*map(len, jobs * 2)]


def test_the_script_runs_while_the_source_takes_no_writes(tmp_path):
    """The stream ends at the highest possible ID, after which Redis accepts no range."""
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.call("XADD", "k", f"{2**64 - 1}-{2**64 - 1}", "f", "v")
        server.call("CONFIG", "SET", "maxmemory", 1, "min-replicas-to-write", 99)
        server.call("CLIENT", "PAUSE", 3_600_000, "WRITE")
        assert read_all(source, "stream") == [b"v"]
        assert not source.denials.take_notes()


def test_a_small_page_runs_no_full_garbage_collection(tmp_path):
    """That would visit every cached script, and free another script's garbage."""
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.call("XADD", "k", "*", "f", "v")
        server.pipeline([("SCRIPT", "LOAD", f"return {number}") for number in range(5000)])
        server.call("EVAL", "local garbage = string.rep('x', 1e7); collectgarbage()", 0)
        assert read_all(source, "stream") == [b"v"]
        assert ServerInfo(server.call("INFO", "memory")).number("used_memory_lua") > 1e7


@pytest.mark.skipif(not os.environ.get("NEWER_REDIS_SERVERS"), reason="NEWER_REDIS_SERVERS is not set")
def test_the_garbage_of_pages_evicts_no_key_beside_many_cached_scripts(tmp_path, monkeypatch):
    redis_8 = Path(os.environ["NEWER_REDIS_SERVERS"].split(":")[0])
    monkeypatch.setenv("PATH", str(redis_8.parent), prepend=os.pathsep)
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.pipeline([("SCRIPT", "LOAD", f"return redis.call('GET', 'k{number}')") for number in range(60_000)])
        server.pipeline([("RPUSH", "k", os.urandom(2000)) for _ in range(6000)])
        server.call("EVAL", "collectgarbage()", 0)
        used = ServerInfo(server.call("INFO", "memory")).number("used_memory")
        server.call("CONFIG", "SET", "maxmemory", used + 2_000_000, "maxmemory-policy", "allkeys-lru")
        assert len(read_all(source, "list")) == 6000
        assert ServerInfo(server.call("INFO", "stats")).number("evicted_keys") == 0


@pytest.mark.skipif(not os.environ.get("NEWER_REDIS_SERVERS"), reason="NEWER_REDIS_SERVERS is not set")
def test_mutant_pages_never_run_a_full_garbage_collection(tmp_path, monkeypatch):
    mutant = SCRIPT.replace(b"if has_memory_limit and", b"if false and")
    monkeypatch.setattr("raftkv.admin.redis_import.source.SCRIPT", mutant)
    with pytest.raises(AssertionError):
        test_the_garbage_of_pages_evicts_no_key_beside_many_cached_scripts(tmp_path, monkeypatch)


def test_a_key_that_changes_its_type_does_not_count_as_a_refusal_of_the_script(tmp_path):
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.call("SET", "k", "v")
        with pytest.raises(ReplyError, match="WRONGTYPE"):
            read_all(source, "stream")
        assert not source.denials.take_notes()


def test_a_source_that_hides_its_buffer_limit_is_read_in_small_pages(tmp_path):
    with running_redis(tmp_path) as server:
        server.call("CONFIG", "SET", "list-compress-depth", 1, "client-output-buffer-limit", "normal 1mb 0 0")
        server.call("RPUSH", "k", *["x" * 1000] * 3000)
        server.call("ACL", "SETUSER", "default", "-config")
        with measured_source(server) as (source, _):
            assert len([*elements_of(source, b"k", "list")]) == 3000


def test_a_small_database_takes_one_page(tmp_path):
    with running_redis(tmp_path) as server, measured_source(server) as (source, _):
        server.pipeline([("SET", number, "v") for number in range(500)])
        assert [len(page) for page in source.key_pages()] == [500]


@pytest.mark.parametrize(
    ("used", "limits", "free"),
    [
        (60_000_000, b"normal 0 0 0 slave 5 5 5 maxmemory-clients 0", 40_000_000),
        (60_000_000, b"normal 3000000 0 0", 3_000_000),
        (60_000_000, b"maxmemory-clients 5%", 5_000_000),
        (100_000_000, b"", PAGE_BYTES),
    ],
)
def test_the_lowest_limit_decides_what_is_free(used, limits, free):
    assert free_bytes(b"used_memory:%d\r\nmaxmemory:100000000\r\n" % used, limits) == free


def test_appending_and_trimming_do_not_read_the_old_entries(sides):
    add_entries(sides, "x", ["v" * 300] * 1100)
    with sides.following() as follower:
        follower.round()
        for line in ("XADD x * f v", "XADD x MAXLEN 1050 * f v"):
            before = bytes_sent(sides)
            sides.change(line, "SET unrelated 1", "DEL unrelated")
            follower.round()
            assert bytes_sent(sides) - before < 50_000
            sides.assert_equal()


def test_a_stream_that_differs_only_between_its_ends_arrives_exactly(sides, monkeypatch):
    monkeypatch.setattr(keys, "PAGE_ELEMENTS", 1)
    for key in ("x", "renamed", "copied", "restored"):
        add_entries(sides, key, ["first", key, "same", "same", "last"])
    with sides.following() as follower:
        for requests in (
            [("DEL", "x"), *(("XADD", "x", "0-*", "f", value) for value in ("first", "new", "same", "same", "last"))],
            [("RENAME", "renamed", "x")],
            [("COPY", "copied", "x", "REPLACE")],
            [("RESTORE", "x", 0, sides.source.call("DUMP", "restored"), "REPLACE")],
            [("XDEL", "x", "0-4")],
            [("XDEL", "x", "0-2"), ("XADD", "x", "*", "f", "v")],
        ):
            sides.source.pipeline(requests)
            follower.round()
            sides.assert_equal()
