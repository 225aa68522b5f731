"""SLOWLOG and the request latencies: what is recorded, on both request paths, and what is left out."""

import pytest

from raftkv.kv.replies import OK, Failure
from raftkv.node.router.stats import MAX_ERROR_CODES, CommandStatistics
from tests.node.router.harness import RouterHarness


@pytest.fixture
def harness():
    harness = RouterHarness()
    harness.lead()
    harness.router.open(2, "127.0.0.1:2")
    return harness


def write(harness, *lines, took_ms=0):
    harness.ask(*lines)
    harness.flush()
    harness.pass_time(took_ms)
    harness.commit()
    return harness.answers()


def entries(harness, count=-1):
    return harness.do(f"slowlog get {count}", connection=2)[0]


def logged(harness):
    return [b" ".join(entry[3]) for entry in entries(harness)]


@pytest.mark.parametrize("lines", [["set a 1"], ["set a 1", "set b 2", "incr c"]], ids=["fast path", "pipeline"])
def test_only_slow_requests_are_recorded(harness, lines):
    """An entry has Redis's six fields, and the newest comes first. The histogram counts every request."""
    harness.do("client setname shop")
    write(harness, "set quick 1", took_ms=9)
    write(harness, *lines, took_ms=30)
    found = entries(harness)
    assert [(entry[0], entry[2], b" ".join(entry[3]).decode(), entry[5]) for entry in reversed(found)] == [
        (number, 30_000, line, b"shop") for number, line in enumerate(lines)
    ]
    assert all(len(entry) == 6 and entry[4] for entry in found)
    writes = harness.router.statistics.latencies()["write"]
    assert (sum(writes.counts), writes.seconds) == (1 + len(lines), pytest.approx(0.009 + 0.03 * len(lines)))


def test_the_settings_change_the_threshold_and_the_length(harness):
    """As in Redis, 0 records everything and -1 nothing, and ids survive a reset."""
    assert harness.do("config get slowlog-*") == [{b"slowlog-log-slower-than": b"10000", b"slowlog-max-len": b"128"}]
    assert harness.do("config set slowlog-log-slower-than 0 slowlog-max-len 3") == [OK]
    harness.do(*[f"echo {number}" for number in range(5)])
    assert [(entry[0], entry[3]) for entry in entries(harness, 2)] == [(5, [b"echo", b"4"]), (4, [b"echo", b"3"])]
    assert harness.do("slowlog len", "slowlog reset") == [3, OK]
    harness.do("ping")
    assert entries(harness, 1)[0][0] == 9
    harness.do("config set slowlog-log-slower-than -1", "slowlog reset")
    write(harness, "set a 1", took_ms=100)
    assert entries(harness) == []
    assert isinstance(harness.do("config set slowlog-max-len -1")[0], Failure)


@pytest.mark.parametrize("size", [200, 100_000])
def test_long_requests_are_abbreviated_as_in_redis(harness, size):
    """A large request is abbreviated on arrival, and not a second time."""
    write(harness, [b"rpush", b"list", b"x" * size, *[b"y"] * 40], took_ms=20)
    shown = entries(harness)[0][3]
    assert shown[2] == b"x" * 128 + b"... (%d more bytes)" % (size - 128)
    assert (len(shown), shown[-1]) == (32, b"... (12 more arguments)")


@pytest.mark.parametrize(
    "line",
    [
        "AUTH hunter2",
        "auth ann hunter2",
        "hello 3 AUTH ann hunter2",
        "acl setuser ann on >hunter2",
        "auht hunter2",
    ],
)
def test_no_password_is_shown(harness, line):
    """Not even that of a misspelled command."""
    harness.do("config set slowlog-log-slower-than 0")
    harness.do(line)
    assert b"hunter2" not in b" ".join(logged(harness))


def test_blocked_time_does_not_count(harness):
    """Neither a blocking command nor the request that waited for it is slow."""
    write(harness, "blpop jobs 1", "ping")
    harness.pass_time(1_500)
    assert len(harness.answers()) == 2
    assert entries(harness) == []
    assert harness.router.statistics.latencies()["blocking"].seconds > 1


def test_totals_survive_resetstat(harness):
    """Prometheus counters only grow."""
    harness.do("ping", "ping", "config resetstat")
    harness.do("ping", "nonsense")
    assert harness.router.statistics.totals() == {"config|resetstat": 1, "ping": 3, "unknown": 1}


def test_error_codes_are_bounded():
    """Invented codes cannot add series forever, or crowd out those that alerts need."""
    statistics = CommandStatistics()
    counters = statistics.counters_for([b"get"])
    for code in [*(f"E{number}" for number in range(MAX_ERROR_CODES + 5)), "UNCERTAIN"]:
        statistics.answered_one(counters, Failure(code, "text"), 0)
    assert (len(statistics.errors), statistics.errors["ERR"]) == (MAX_ERROR_CODES + 2, 5)
    assert statistics.errors["UNCERTAIN"] == 1
