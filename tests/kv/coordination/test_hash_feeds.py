"""The change feeds of tracked hashes, and RAFTKV.HCAS, on one state machine."""

import hashlib
import random

import pytest

from raftkv.kv.coordination import hash_feeds
from raftkv.kv.replies import NO_ARRAY
from tests.kv.driver import Driver
from tests.scale import scaled


def changes_after(driver, cursor):
    """Return the new cursor and all changes after `cursor`, or the error's code."""
    seen = []
    while (reply := driver.run(f"RAFTKV.HWATCH h {cursor} 0")) != NO_ARRAY:
        if not isinstance(reply, list):
            return cursor, reply.code
        cursor = reply[0]
        seen += map(tuple, reply[1])
    return cursor, seen


def test_every_change_of_a_batch_is_reported_in_order():
    """That includes expired fields and the deletion of the whole hash, but no other key and no failed command."""
    driver = Driver()
    driver.run("HSET h old 0")
    cursor = driver.run("RAFTKV.HTRACK h")
    driver.write("HSET h a 1", "HINCRBY h a 1", "HSET other a 1", "HDEL h a missing", "HSETNX h b x", "HINCRBY h b 1")
    driver.run("HPEXPIRE h 10 FIELDS 1 b")
    driver.pass_ms(20)
    driver.write("DEL h", "HSET h c 3")
    assert changes_after(driver, cursor)[1] == [
        (b"a", b"1"), (b"a", b"2"), (b"a", None), (b"b", b"x"), (b"b", None), (b"old", None), (b"c", b"3"),
    ]  # fmt: skip


@pytest.mark.parametrize(
    "requests",
    [
        ["FLUSHALL"],
        ["FLUSHALL", "HSET h a 2"],
        ["COPY other h REPLACE"],
        ["RENAME other h"],
        ["RENAME h away", "HSET away a 2", "RENAME away h"],
        ["PEXPIRE h 1"],
        ["SWAPDB 0 1"],
    ],
    ids=" ".join,
)
def test_replacing_the_whole_hash_is_reported_as_a_gap(requests):
    """Tracking it again gives a cursor that works."""
    driver = Driver()
    driver.write("HSET h a 1", "HSET other a 2")
    cursor = driver.run("RAFTKV.HTRACK h")
    driver.write(*requests)
    driver.pass_ms(5)
    assert changes_after(driver, cursor)[1] == "COMPACTED"
    fresh = driver.run("RAFTKV.HTRACK h")
    driver.run("HSET h b 1")
    assert changes_after(driver, fresh)[1] == [(b"b", b"1")]
    assert changes_after(driver, cursor)[1] == "COMPACTED"


def test_a_feed_is_bounded_and_ends_when_nobody_asks_for_it(monkeypatch):
    """A cursor that is too old gets an error, and an ended feed leaves no rows."""
    monkeypatch.setattr(hash_feeds, "MAX_CHANGES", 10)
    monkeypatch.setattr(hash_feeds, "PAGE_CHANGES", 4)
    driver = Driver()
    cursor = driver.run("RAFTKV.HTRACK h")
    driver.write(*[f"HSET h a {number}" for number in range(30)])
    assert changes_after(driver, cursor + 19)[1] == "COMPACTED"
    assert changes_after(driver, cursor + 20)[1] == [(b"a", b"%d" % number) for number in range(20, 30)]
    driver.pass_ms(hash_feeds.LIFETIME_MS - 1)
    driver.run("RAFTKV.HTRACK h")
    driver.pass_ms(2)
    assert changes_after(driver, cursor + 30)[1] == []
    driver.pass_ms(hash_feeds.LIFETIME_MS)
    assert changes_after(driver, cursor + 30)[1] == "COMPACTED"
    assert [name for name, _ in driver.store.scan(b"m", b"p") if name.startswith((b"of", b"og", b"ot", b"mf"))] == []


def test_a_feed_lasts_as_long_as_its_last_request_asked():
    driver = Driver()
    cursor = driver.run("RAFTKV.HTRACK h")
    assert driver.run(f"RAFTKV.HTRACK h PX {3 * hash_feeds.LIFETIME_MS}") == cursor
    for options in ("PX 0", "PX", "5", f"PX {2**62}"):
        assert driver.run(f"RAFTKV.HTRACK h {options}").code == "ERR"
    driver.pass_ms(3 * hash_feeds.LIFETIME_MS - 10)
    assert changes_after(driver, cursor)[1] == []
    driver.pass_ms(20)
    assert changes_after(driver, cursor)[1] == "COMPACTED"


def test_a_replica_that_is_behind_the_cursor_waits():
    """It must not report a gap for a feed that it has not applied yet."""
    ahead, behind = Driver(), Driver()
    cursor = ahead.run("RAFTKV.HTRACK h")
    assert behind.run(f"RAFTKV.HWATCH h {cursor} 0") == NO_ARRAY


@pytest.mark.parametrize("seed", range(scaled(25)))
def test_a_reader_has_the_hash_or_knows_that_it_has_not(seed, monkeypatch):
    """Replaying the changes on a copy gives the hash, whatever commands ran."""
    monkeypatch.setattr(hash_feeds, "MAX_CHANGES_PER_ENTRY", 5)
    draw, driver = random.Random(seed), Driver()
    cursor, copy = driver.run("RAFTKV.HTRACK h"), {}
    common = [
        "HSET {k} {f} {n}",
        "HSET {k} a {n} b {n}",
        "HDEL {k} {f} c",
        "HINCRBY {k} {f} 1",
        "RAFTKV.HCAS {k} {f} {n}",
    ]
    rare = ["DEL {k}", "HPEXPIRE {k} 1 FIELDS 1 {f}", "RENAME h o", "RENAME o h", "COPY o h REPLACE", "FLUSHDB"]
    for _ in range(60):
        requests = draw.choices(common * 4 + rare, k=draw.randint(1, 4))
        driver.write(
            *[each.format(k=draw.choice("hho"), f=draw.choice("abc"), n=draw.randrange(9)) for each in requests]
        )
        driver.pass_ms(2)
        cursor, seen = changes_after(driver, cursor)
        if seen == "COMPACTED":
            cursor, copy, seen = driver.run("RAFTKV.HTRACK h"), driver.run("HGETALL h"), []
        copy = {field: value for field, value in (copy | dict(seen)).items() if value is not None}
        assert copy == driver.run("HGETALL h")


def test_compare_and_set_depends_on_its_field_alone():
    """A failure returns the current value. An expired field is missing, and KEEPTTL keeps an expiry."""
    driver = Driver()
    assert driver.write("RAFTKV.HCAS h a 1", "HSET h b 1", "RAFTKV.HCAS h a 2", "RAFTKV.HCAS h c 1 IFEQ 1") == [
        1, 1, [b"1"], [None],
    ]  # fmt: skip
    driver.run("HPEXPIRE h 100 FIELDS 2 a b")
    digest = hashlib.sha256(b"1").hexdigest()
    assert driver.write(f"RAFTKV.HCAS h a 2 IFSHA256 {digest} KEEPTTL", "RAFTKV.HCAS h b 2 IFEQ 1") == [1, 1]
    driver.now_ms += 101
    assert driver.write("RAFTKV.HCAS h a 3 IFEQ 2", "RAFTKV.HCAS h b 3 IFEQ 2") == [[None], 1]


def test_compare_and_set_gives_an_expiry_only_to_the_value_that_it_stores():
    """An invalid or excessive PX stores nothing."""
    driver = Driver()
    assert driver.write("RAFTKV.HCAS h a 1 PX 100", "HSET h b 1", "RAFTKV.HCAS h b 2 PX 100") == [1, 1, [b"1"]]
    assert driver.run("HPTTL h FIELDS 2 a b") == [100, -1]
    for options in ("PX 0", "PX soon", "PX 5 KEEPTTL", f"PX {2**63 - 1}"):
        assert driver.run(f"RAFTKV.HCAS h b 2 IFEQ 1 {options}").code == "ERR"
    driver.pass_ms(101)
    assert driver.run("HGETALL h") == {b"b": b"1"}


def test_names_reports_the_changed_fields_without_waiting(monkeypatch):
    """It says when more follow, and notices a replacement of the hash behind the changes that it would report."""
    monkeypatch.setattr(hash_feeds, "PAGE_CHANGES", 2)
    driver = Driver()
    start = driver.run("RAFTKV.HTRACK h")
    assert driver.run(f"RAFTKV.HWATCH h {start} NAMES") == [start, [], 0]
    driver.write("HSET h a 1", "HSET h b 1", "HDEL h a", "HSET other z 1")
    cursor, *rest = driver.run(f"RAFTKV.HWATCH h {start} NAMES")
    assert rest == [[b"a", b"b"], 1]
    assert driver.run(f"RAFTKV.HWATCH h {cursor} NAMES")[1:] == [[b"a"], 0]
    driver.run("COPY other h REPLACE")
    assert driver.run(f"RAFTKV.HWATCH h {cursor} NAMES").code == "COMPACTED"
