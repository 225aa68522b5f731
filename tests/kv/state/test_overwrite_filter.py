"""The filter that spares a SET the read of its key changes no result, and is rebuilt in bounded steps."""

import random

import pytest

from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import STRING, header, value_key
from raftkv.kv.state import overwrite_filter
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.state.overwrite_filter import OverwriteFilter
from raftkv.kv.state_machine import KvMachine
from tests.kv.driver import Driver, empty_store

LONG = "x" * LONG_BYTES
FORMS = ["set {} v"] * 4 + ["set {} " + LONG, "rpush {} a b", "hset {} f v", "del {}", "rename {} {}", "mset {} v {} v"]


def history(seed, version):
    """Apply random entries, with restarts between some. Return their replies, loads and digests."""
    rng, driver, found, entries = random.Random(seed), Driver(version=version), [], []
    with pytest.MonkeyPatch.context() as patch:
        init = Changes.__init__
        patch.setattr(Changes, "__init__", lambda changes, *args: entries.append(changes) or init(changes, *args))
        for number in range(150):
            forms = rng.choice((FORMS, FORMS[:1]))
            requests = [rng.choice(forms).format(*rng.sample(range(40), 2)) for _ in range(rng.choice((1, 3, 12)))]
            if number % 40 == 39:
                requests.insert(0, rng.choice(("swapdb 0 1", "flushdb")) if version > 1 else "flushall")
            if number < 100 and number % 12 == 11:
                driver.machine = KvMachine(driver.store)
            found.append((driver.write(*requests), entries[-1].load, driver.machine.digest))
    return found


def check_results_do_not_depend_on_the_filter(seed=0, version=3):
    """Compare a node that reads every key with one whose filter is being built, is complete, or overflows."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OverwriteFilter, "must_read", lambda self, names, space: list(names))
        expected = history(seed, version)
    for filter_bytes in (1 << 10, 16):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(overwrite_filter, "FILTER_BYTES", filter_bytes)
            patch.setattr(overwrite_filter, "_SEEK_ROWS", 1)
            assert history(seed, version) == expected


@pytest.mark.long
def test_chunks_are_deleted_whatever_the_filter_knows(monkeypatch):
    """A chunked string has a short value row, and must be in the filter all the same."""
    monkeypatch.setitem(globals(), "FORMS", [*FORMS, "set {} x" + LONG])
    check_results_do_not_depend_on_the_filter(version=6)


@pytest.mark.long
@pytest.mark.parametrize("version", [1, 2, 3])
def test_results_do_not_depend_on_the_filter(version):
    """Replicas restart at different times, so their filters differ."""
    check_results_do_not_depend_on_the_filter(version, version)


@pytest.mark.parametrize("others", [[], ["incr other"]])
def test_sets_stop_reading_their_keys_after_a_restart(others, monkeypatch):
    """That holds on the fast path and among other commands, and a collection is still found."""
    driver, sets = Driver(), [f"set k{number} v" for number in range(100)]
    driver.write("rpush list a", *sets)
    driver.machine = KvMachine(driver.store)
    for _ in range(8):
        driver.write(*sets, *others)
    read, get = [], driver.store.get
    monkeypatch.setattr(driver.store, "get", lambda name: read.append(name) or get(name))
    driver.write(*sets, *others)
    assert not {value_key(b"k%d" % number) for number in range(100)} & {*read}
    driver.write("set list v")
    assert not driver.store.count(b"e", b"f")


@pytest.mark.parametrize(("value_bytes", "count"), [(0, 5_000), (1 << 20, 10)])
def test_a_step_of_the_scan_is_bounded(value_bytes, count):
    """However many SETs an entry has, the scan reads a limited number of rows and bytes, and then continues there."""
    store, found, row = empty_store(), OverwriteFilter(), header(STRING, 1, 0) + bytes(value_bytes)
    names = [b"k\0%04d" % number for number in range(count)]
    store.write(dict.fromkeys(names, row))
    unknown = []
    for _ in range(3):
        found.must_read([b"k"] * 1_000, SPACES[0])
        found.written((), store)
        unknown.append(sum(name >= found._scanned_until[0] for name in names))
    assert count > unknown[0] > unknown[1] > unknown[2]


def test_sets_pay_for_the_long_values_that_the_scan_reads(monkeypatch):
    """A few SETs among large values must not read one of those each."""
    store, found, scans = empty_store(), OverwriteFilter(), []
    store.write({b"k\0%d" % number: header(STRING, 1, 0) + bytes(1 << 20) for number in range(9)})
    scan = store.scan
    monkeypatch.setattr(store, "scan", lambda *bounds: scans.append(bounds) or scan(*bounds))
    for _ in range(100):
        found.must_read([b"k"], SPACES[0])
        found.written((), store)
    assert len(scans) == 1
