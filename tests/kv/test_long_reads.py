"""The fast paths of long reads give the same replies and charges as the plain scans."""

import random
from contextlib import closing
from unittest.mock import Mock

import pytest

from raftkv.kv.commands.table import parse_request
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.state.metered_keyspace import MeteredKeyspace
from raftkv.storage.state.rocksdb import RocksStore, RocksView
from tests.kv.driver import Driver, arguments

READS = [
    "HKEYS hash",
    "HGETALL hash",
    "KEYS *1*",
    "KEYS m?*7",
    "LPOS list m7 COUNT 0",
    "LRANGE list 0 -1",
    "LRANGE list 17 -40",
    "SMEMBERS first",
    "SINTERCARD 2 first second LIMIT 5",
    "SUNION first second",
    "XRANGE stream - +",
    "XREVRANGE stream + - COUNT 50",
    "ZREVRANGE scores 0 -1 WITHSCORES",
    *(
        f"{name} {sets}"
        for name in ("SINTER", "SDIFF")
        for sets in ("first second", "second first", "first first", "first few", "few first", "first second few")
    ),
]


@pytest.fixture(params=range(2))
def driver(request, tmp_path):
    """A state with collections that take several pages, and with some long and some deleted elements."""
    rng = random.Random(request.param)

    def names(count=350):
        return [f"m{number}" + "x" * 600 * (number % 97 == 0) for number in rng.sample(range(700), count)]

    def pairs(form):
        return " ".join(form.format(name, rng.randrange(99)) for name in names())

    with closing(RocksStore(tmp_path / "store")) as store:
        made = Driver(store)
        made.write(
            *(f"{start} {pairs('{} {}')}" for start in ("MSET", "HSET hash")),
            *(f"{start} {' '.join(names())}" for start in ("RPUSH list", "SADD first", "SADD second")),
            f"SADD few {' '.join(names(60))}",
            f"ZADD scores {pairs('{1} {0}')}",
            *(f"XADD stream * field {name}" for name in names(300)),
        )
        made.write(f"SREM first {' '.join(names(60))}", f"HDEL hash {' '.join(names(60))}", "LPOP list 3")
        yield made


def command(request):
    return parse_request(arguments(request))


def plain_reply(driver, request):
    return command(request).read(Keyspace(driver.store, driver.machine.clock_ms))


def test_a_background_read_replies_like_a_plain_one_even_if_the_store_is_written_first(driver):
    views = [(request, driver.machine.view(), plain_reply(driver, request)) for request in READS]
    for request, _, expected in views:
        assert driver.machine.view().read(command(request)) == expected, request
    driver.write("FLUSHALL")
    for request, view, expected in views:
        assert view.read(command(request)) == expected, request


def test_a_quick_iterator_that_ends_early_loses_no_row(driver, monkeypatch):
    """That is what it does at a corrupt block, which the iterator that continues then reports."""
    unchecked = RocksView._unchecked
    cut = Mock(side_effect=lambda *args: iter([*unchecked(*args)][:100]))
    monkeypatch.setattr(RocksView, "_unchecked", lambda *args: cut(*args))
    for request in READS:
        assert driver.machine.view().read(command(request)) == plain_reply(driver, request), request
    assert {call.args[1] for call in cut.call_args_list} == {"keys", "values", "items"}


def test_a_read_on_the_event_loop_is_charged_as_if_each_element_were_visited(driver, monkeypatch):
    def outcome(request, visits):
        keys = MeteredKeyspace(driver.store, driver.machine.clock_ms, 0, visits)
        try:
            return command(request).read(keys), keys.visits_left
        except TooSlowForLoop:
            return None

    def outcomes():
        found = []
        for request in READS:
            needed = 9_000 - outcome(request, 9_000)[1]
            found += [outcome(request, visits) for visits in (max(needed - 1, 0), needed, 9_000)]
        return found

    quick = outcomes()
    monkeypatch.setattr(MeteredKeyspace, "_counted", Keyspace._counted)
    monkeypatch.setattr(Keyspace, "foresee", lambda keys, count: None)
    assert quick == outcomes()
