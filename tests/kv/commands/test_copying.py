"""COPY of collections: the copy equals the original, and later changes to one do not affect the other."""

from collections.abc import Callable

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.commands import generic
from raftkv.kv.replies import Failure, Reply, SetReply
from raftkv.kv.rows.encoding import COLLECTIONS_ROW, ELEMENTS, ELEMENTS_END, Value
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types import copy
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.copy import copy_collection
from raftkv.kv.versions import v1_rules
from raftkv.kv.versions.rules import Rules
from tests.kv.driver import Driver

MADE = {
    "hash": ("hset k f v g w", "hgetall {}", "hset {} n 1", "hdel {} f"),
    "list": ("rpush k a b c d", "lrange {} 0 -1", "lpush {} z", "ltrim {} 1 2"),
    "set": ("sadd k m n", "smembers {}", "sadd {} x", "srem {} m"),
    "stream": ("xadd k 1-1 f v g w", "xrange {} - +", "xadd {} 2-1 h x", "xdel {} 1-1"),
    "zset": ("zadd k 1 m 2 n -3 o", "zrange {} 0 -1 withscores", "zadd {} 9 m 4 x", "zpopmin {}"),
}
"""By type: what makes one, what reads it, and what changes it."""

Copying = Callable[[Changes, Collection, bytes, Value | None], None]


def check_copies(kind: str) -> None:
    """Copy a collection in a batch of its own and in that which made it, change either of the two, and look at the other."""
    make, read, *changed = MADE[kind]
    for one_batch in (False, True):
        for change in (*changed, "del {}"):
            for touched, other in (("k", "to"), ("to", "k")):
                driver = Driver()
                if one_batch:
                    driver.write(make, "copy k to", change.format(touched))
                else:
                    driver.write(make)
                    assert driver.run("copy k to") == 1
                    driver.write(change.format(touched))
                whole = Driver()
                whole.write(make)
                assert unordered(driver.read(read.format(other))) == unordered(whole.read(read.format("k")))
                whole.write(change.format("k"))
                assert unordered(driver.read(read.format(touched))) == unordered(whole.read(read.format("k")))
                driver.write("del k to")
                assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0
                assert driver.store.get(COLLECTIONS_ROW) is None


def unordered(reply: Reply) -> object:
    """A reply, without the order of a set."""
    return set(reply.members) if isinstance(reply, SetReply) else reply


@pytest.mark.parametrize("kind", MADE)
@pytest.mark.parametrize("packs", [False, True])
def test_a_copy_is_a_collection_of_its_own(monkeypatch: pytest.MonkeyPatch, kind: str, packs: bool) -> None:
    """It has the same elements, none of which is shared, and nothing is left of it when it is deleted."""
    monkeypatch.setattr(Rules, "packs_small_collections", packs)
    check_copies(kind)


def share(changes: Changes, source: Collection, to: bytes, displaced: Value | None) -> None:
    """A copy that has its elements under the number of the original."""
    changes.put(to, source.kind, source.encode(), source.expiry_ms, displaced)


def lose_some(changes: Changes, source: Collection, to: bytes, displaced: Value | None) -> None:
    """A copy without the places of its members in the order, or without its last element."""
    made = changes.open(to, source.kind)
    made.count, made.first = source.count, source.first
    for name, value in list(changes.elements(source.prefix, source.end))[: source.count - 1]:
        changes.put_element(made, made.prefix + name.removeprefix(source.prefix), value)
    changes.save(made)


@pytest.mark.parametrize("kind", MADE)
@pytest.mark.parametrize("faulty", [share, lose_some])
def test_a_copy_that_is_not_whole_or_not_its_own_is_noticed(
    monkeypatch: pytest.MonkeyPatch, kind: str, faulty: Copying
) -> None:
    """With a copy that shares its elements with the original, or lacks some, the check above fails."""
    monkeypatch.setattr(Rules, "packs_small_collections", False)
    monkeypatch.setattr(generic, "copy_collection", faulty)
    with pytest.raises((AssertionError, StateDamaged)):
        check_copies(kind)


@pytest.mark.parametrize("kind", MADE)
@pytest.mark.parametrize(
    "before", ["set to v", "hset to a b c d", "rpush to x y z", "zadd to 5 x", "sadd to x px", "set to v px 10"]
)
def test_a_copy_takes_the_place_of_whatever_was_there(kind: str, before: str) -> None:
    """With REPLACE, or where what was there has expired; without, nothing happens. The expiry of the original comes along."""
    make, read, *_ = MADE[kind]
    driver = Driver()
    driver.write(make, "pexpire k 5000", before)
    if "px 10" in before:
        driver.now_ms += 11
        assert driver.run("copy k to") == 1
    else:
        assert driver.run("copy k to") == 0
        assert driver.run("type to") != driver.run("type nothing")
        assert driver.run("copy k to replace") == 1
    assert unordered(driver.read(read.format("to"))) == unordered(driver.read(read.format("k")))
    assert driver.read("pexpiretime to") == driver.read("pexpiretime k")
    driver.pass_ms(5001)
    assert driver.read("exists k to") == 0
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0
    assert driver.store.get(COLLECTIONS_ROW) is None


def check_copies_are_bounded(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """Copy again and again in one entry, and once more in the next."""
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 10)
    driver = Driver(version=1)
    driver.write(MADE[kind][0])
    replies = driver.write(*[f"copy k to{number}" for number in range(6)])
    done = replies.count(1)
    assert 1 <= done < 6
    assert replies[:done] == [1] * done
    assert all(
        isinstance(reply, Failure) and "would visit too many elements" in reply.message for reply in replies[done:]
    )
    assert driver.read(" ".join(["exists", *[f"to{number}" for number in range(6)]])) == done
    assert driver.write(f"copy k to{done}") == [1]


@pytest.mark.parametrize("kind", MADE)
def test_a_copy_is_bounded(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """The commands of one entry copy no more elements than an entry may visit; the one that would is refused and changes nothing."""
    check_copies_are_bounded(monkeypatch, kind)


@pytest.mark.parametrize("kind", MADE)
def test_a_copy_without_a_bound_is_noticed(monkeypatch: pytest.MonkeyPatch, kind: str) -> None:
    """Where the elements that are copied do not count, the check above fails."""
    monkeypatch.setattr(Rules, "packs_small_collections", False)
    monkeypatch.setattr(Changes, "_counted", lambda changes, found: found)
    with pytest.raises(AssertionError):
        check_copies_are_bounded(monkeypatch, kind)


def test_a_field_that_expires_is_three_elements_of_a_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    """When it is due is written in two more rows, which count as others do."""
    driver = Driver(version=1)
    driver.write("hset plain a 1 b 2 c 3 d 4", "hset timed a 1 b 2 c 3 d 4", "hpexpire timed 50 fields 4 a b c d")
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 11)
    assert driver.run("copy plain to") == 1
    refused = driver.run("copy timed other")
    assert isinstance(refused, Failure)
    assert "would visit too many elements" in refused.message
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 12)
    assert driver.run("copy timed other") == 1
    assert driver.read("hpttl other fields 4 a b c d") == [50] * 4


def test_a_list_that_was_cut_is_copied_without_what_was_cut_off() -> None:
    """In the batch that has cut a long list, where what went away is still in the store, as in a later one."""
    for one_batch in (False, True):
        driver = Driver()
        driver.write([b"rpush", b"k", *[b"%d" % number for number in range(3000)]])
        last = ["ltrim k 1400 1402", "lpush k x", "copy k to"]
        if one_batch:
            driver.write(*last)
        else:
            for each in last:
                driver.write(each)
        assert driver.read("lrange to 0 -1") == driver.read("lrange k 0 -1") == [b"x", b"1400", b"1401", b"1402"]
        driver.write("del k")
        assert driver.store.count(ELEMENTS, ELEMENTS_END) == 4


def check_a_stream_that_was_cut() -> None:
    """Cut a long stream and copy it, in one batch and in several."""
    for cut in ("xtrim k maxlen 2", "xadd k maxlen 2 200-2 f v", "xtrim k minid 300"):
        for one_batch in (False, True):
            driver = Driver()
            driver.write(*[f"xadd k {number}-1 f v" for number in range(1, 201)])
            last = [cut, "copy k to"]
            if one_batch:
                driver.write(*last)
            else:
                for each in last:
                    driver.write(each)
            length = driver.read("xlen k")
            left = driver.read("xrange k - +")
            assert isinstance(left, list)
            assert driver.read("xlen to") == length == len(left)
            assert driver.read("xrange to - +") == left
            driver.write("del k")
            assert driver.store.count(ELEMENTS, ELEMENTS_END) == len(left) + 1


@pytest.mark.long
def test_a_stream_that_was_cut_is_copied_without_what_was_cut_off() -> None:
    """In the batch that has cut a long stream, where what went away is still in the store, as in a later one."""
    check_a_stream_that_was_cut()


def test_a_copy_of_what_is_still_found_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where every row under the number of a stream is taken for one of its own, the check above fails."""
    monkeypatch.setattr(Rules, "packs_small_collections", False)
    monkeypatch.setattr(copy, "all_rows", lambda changes, source: changes.elements(source.prefix, source.end))
    with pytest.raises(AssertionError):
        check_a_stream_that_was_cut()


@pytest.mark.parametrize("kind", ["list", "zset"])
def test_a_copy_wakes_blocked_clients(kind: str) -> None:
    driver = Driver()
    driver.write(MADE[kind][0])
    collection = decode_collection(
        b"k", Changes(driver.store, 2, driver.now_ms, 1, 1).value(b"k") or Value(0, 0, 0, b"")
    )
    changes = Changes(driver.store, 2, driver.now_ms, 1, 1)
    copy_collection(changes, collection, b"to", None)
    assert b"to" in changes.pushed
