"""The limits of one command, the work that counts towards them, and the load that fills an entry."""

import pytest

from raftkv.kv.apply.deferral import DEFERRED, count_applied
from raftkv.kv.limits import cost_limits
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.replies import OK, Failure
from raftkv.kv.versions import v1_rules
from raftkv.sim.env.store import ModelStore
from tests.kv.driver import Driver, arguments, lower_limits

LONG = bytes(60_000)
PROMOTE = b"5b83f28203fe8c5d659dad4a4d9cb09dddab19fe"


def transaction(*requests):
    """RAFTKV.EXEC of `requests`."""
    parts = [arguments(request) for request in requests]
    return [b"raftkv.exec", b"0", *(word for part in parts for word in (b"%d" % len(part), *part))]


def numbers(count):
    """So many different elements."""
    return [b"%d" % number for number in range(count)]


def damaged_list():
    """A RESTORE payload that turns out to be damaged after 2,000 elements."""
    body = b"\x01\x47\xd1" + b"\x00" * 2000 + b"\x0a\x00"
    return body + crc64(body).to_bytes(8, "little")


def test_each_command_has_its_own_limits(monkeypatch):
    """Only a command or transaction that is too large by itself fails. It names the limit and changes nothing."""
    monkeypatch.setattr(cost_limits, "MAX_STEPS", 50)
    driver = Driver()
    driver.write([b"rpush", b"l", *numbers(40)])
    *fitting, refused, after = driver.write(
        *["lrem l 0 x"] * 5, transaction("incr n", "lrem l 0 x", "lrem l 0 x"), "incr n"
    )
    assert fitting == [0] * 5
    assert "more than 50 steps" in refused.message
    assert after == 1


@pytest.mark.long
@pytest.mark.parametrize("text", ["setrange k{} 8000000 x", "getex long", "pfadd h {}"])
def test_time_and_memory_fill_an_entry(text):
    """At the real limits the rest is deferred, and nothing is refused."""
    driver = Driver()
    driver.write([b"set", b"long", bytes(1 << 20)], [b"pfadd", b"h", *(b"u" + each for each in numbers(1500))])
    replies = driver.write(*map(text.format, range(1000)))
    applied = count_applied(replies)
    assert 0 < applied < 1000
    assert not any(isinstance(reply, Failure) for reply in replies[:applied])
    assert replies[applied:] == [DEFERRED] * (1000 - applied)


WORK = {
    "sort by long keys": ([b"rpush", b"k", *numbers(100)], [b"sort", b"k", b"by", b"*" + LONG]),
    "sort with many gets": ([b"rpush", b"k", *numbers(100)], [b"sort", b"k", *[b"get", b"#"] * 100]),
    "long members": ([b"sadd", b"k", *(LONG + each for each in numbers(50))], b"sinterstore to k k".split()),
    "long scored members": (
        [b"zadd", b"k", *(x for n in numbers(50) for x in (n, LONG + n))],
        b"zinterstore to 2 k k".split(),
    ),
    "many seeks": ("zadd k 1 a", [b"zunionstore", b"to", b"2000", *[b"k"] * 2000]),
    "long patterns": ("sadd k a", [b"sscan", b"k", b"0", b"match", b"a?" * 200]),
    "many stream fields": ([b"xadd", b"k", b"1-1", *[b""] * 30_000], "xrange k - +"),
    "bit counts": ([b"set", b"k", bytes(3 << 20)], "bitcount k"),
    "lcs": ([b"set", b"k", bytes(350)], "lcs k k"),
    "long sums": ("set k 1e4900", *["incrbyfloat k 1"] * 20),
    "list trims": ([b"rpush", b"k", *numbers(7000)], *["ltrim k 900 -1"] * 7),
    "discarded dumps": ("set k v", *[[b"restore", b"to", b"0", damaged_list()]] * 3),
}


@pytest.mark.parametrize("name", WORK)
def test_work_beyond_elements_is_limited_from_version_2(monkeypatch, name):
    """Each of these visits few elements and still takes long. Version 1 entries keep their result."""
    setup, *requests = WORK[name]
    replies = {}
    for version in (1, 2):
        driver = Driver(version=version)
        driver.write(setup)
        with monkeypatch.context() as patch:
            patch.setattr(cost_limits, "MAX_WORK", 5_000)
            [replies[version]] = driver.write(transaction(*requests))
    assert isinstance(replies[1], list)
    assert "compute for more than 5000 steps" in replies[2].message


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    "request_",
    [
        [b"sort", b"s", b"alpha", b"by", b"*" + bytes(1 << 20)],
        [b"sort", b"s", b"by", b"nosort", b"get", b"h_*->" + bytes(1 << 20)],
        [b"sinterstore", b"to", *[b"s"] * 200],
        [b"zinterstore", b"to", b"200", *[b"s"] * 200],
    ],
    ids=["by", "get", "sinterstore", "zinterstore"],
)
def test_needless_lookups_are_not_made(monkeypatch, version, request_):
    """No row has a name longer than a key or field may be, and a repeated key gives the same answer."""
    driver = Driver(version=version)
    driver.write([b"sadd", b"s", b"a" * 10_000, b"b"], "hset h_b f v")
    names = []
    get = ModelStore.get
    monkeypatch.setattr(ModelStore, "get", lambda store, name: names.append(len(name)) or get(store, name))
    assert not isinstance(driver.write(request_)[0], Failure)
    assert sum(names) < 100_000


@pytest.mark.long
@pytest.mark.parametrize(
    "request_",
    [
        [b"sinter", *[b"none"] * 20_000],
        [b"xread", b"streams", *[b"none"] * 20_000, *[b"0"] * 20_000],
        "sort_ro l by long*->f",
    ],
    ids=["sinter", "xread", "sort_ro"],
)
def test_reads_with_many_or_long_lookups_leave_the_event_loop(request_):
    """They visit few elements or none."""
    driver = Driver()
    driver.write([b"set", b"long1", bytes(4 << 20)], [b"rpush", b"l", *[b"1"] * 100])
    with pytest.raises(TooSlowForLoop):
        driver.read(request_)
    assert not isinstance(driver.run(request_), Failure)


@pytest.mark.parametrize(("text", "removed"), [("zremrangebyscore k 1 {}", 18), ("zremrangebylex k (00 [{}", 17)])
def test_the_documented_limit_of_range_removals_holds(monkeypatch, text, removed):
    """Up to 4 visits go to finding the range, in a set that is too large to be packed."""
    lower_limits(monkeypatch, elements=20)
    driver = Driver()
    scored = (f"{number if 'score' in text else 0} {number:02}" for number in range(100))
    driver.write(" ".join(["zadd k 0", "z" * 9000, *scored]), "zrem k " + "z" * 9000)
    refused, reply = driver.write(text.format(removed + 1), text.format(removed))
    assert "more than 20 elements" in refused.message
    assert reply == removed


def test_version_1_defers_nothing(monkeypatch):
    """Its commands share the budget, and are refused."""
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 50)
    driver = Driver(version=1)
    driver.write([b"rpush", b"l", *numbers(40)])
    first, second, third = driver.write("lrem l 0 x", "lrem l 0 x", "set k v")
    assert (first, v1_rules.is_budget_refusal(second), third) == (0, True, OK)
