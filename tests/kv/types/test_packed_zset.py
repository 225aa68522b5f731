"""Packed sorted sets hold what rows hold, also while they are converted and while the machine version rises."""

import random

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.commands.sorted_sets import AddMembers, GetScores
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import CommandError
from raftkv.kv.rows.encoding import ELEMENTS, ELEMENTS_END, SORTED_SET, VALUES, VALUES_END, decode_value
from raftkv.kv.state.keyspace import BUCKET_ROWS, Changes, Keyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types import packed_zset, zset
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.sim.checkers.ranks import check_indexes
from tests.kv.driver import Driver, arguments, empty_store

KEYS = [b"a", b"b", b"c"]
MEMBERS = [*(b"%d" % number for number in range(6)), b"", b"a", b"aa", b"\xf5", b"a\xf5a", b"\xf6", b"\xf71", b"n" * 90]
SCORES = [b"0", b"-0", b"1", b"1", b"-2.5", b"inf", b"-inf", b"-5e-324", b"1.0000000000000544"]
"""The last one is encoded with a separator."""
TINY_BUCKET = 7


def collections(driver: Driver) -> list[Collection]:
    return [decode_collection(b"", decode_value(row)) for _, row in driver.store.scan(VALUES, VALUES_END)]


def numbered(count: int) -> list[bytes]:
    return [part for number in range(count) for part in (b"%d" % number, b"m%d" % number)]


def spans(rng: random.Random) -> list[list[bytes]]:
    """Return a range by rank, one by score and one by member."""
    edges = [b"-", b"+", *(rng.choice([b"(", b"["]) + member for member in rng.sample(MEMBERS, 4))]
    return [
        [b"%d" % rng.randint(-8, 8) for _ in range(2)],
        [rng.choice([b"", b"("]) + score for score in rng.choices(SCORES, k=2)],
        rng.choices(edges, k=2),
    ]


def write_request(rng: random.Random) -> list[bytes]:
    key, names = rng.choice(KEYS), rng.choices(MEMBERS, k=rng.choice([1, 2, 3, 4, 9]))
    scores = SCORES[:2] if key == b"c" else SCORES  # lexicographic ranges are meant for equal scores
    pairs = [part for name in names for part in (rng.choice(scores), name)]
    ranks, numbers, members = spans(rng)
    return rng.choice(
        [
            *[[b"zadd", key, *pairs]] * 8,
            [b"zadd", key, rng.choice([b"nx", b"xx", b"gt", b"lt"]), b"ch", *pairs],
            [b"zincrby", key, *pairs[:2]],
            [b"zadd", key, b"3479099956230698", names[0]],  # a place near 13, 38
            [b"zrem", key, *names],
            [rng.choice([b"zpopmin", b"zpopmax"]), key, b"%d" % len(names)],
            [b"zremrangebyrank", key, *ranks],
            [b"zremrangebyscore", key, *numbers],
            [b"zremrangebylex", key, *members],
            [b"zrangestore", key, rng.choice(KEYS), *ranks],
            [rng.choice([b"zunionstore", b"zinterstore", b"zdiffstore"]), key, b"2", *rng.choices(KEYS, k=2)],
            [b"copy", *rng.sample(KEYS, 2), b"replace"],
            [b"rename", *rng.sample(KEYS, 2)],
            [b"pexpire", key, b"%d" % rng.randrange(40)],
        ]
    )


def read_requests(rng: random.Random) -> list[list[bytes]]:
    key = rng.choice(KEYS)
    ranks, numbers, members = spans(rng)
    reverse = rng.choice([[], [b"rev"]])
    limit = rng.choice([[], [b"limit", b"%d" % rng.randint(-1, 3), b"%d" % rng.randint(-1, 3)]])
    return [
        [b"zrange", key, *ranks, *reverse, b"withscores"],
        [b"zrange", key, *numbers, b"byscore", *reverse, *limit],
        [b"zrange", key, *members, b"bylex", *reverse, *limit],
        [b"zcount", key, *numbers],
        [b"zlexcount", key, *members],
        [rng.choice([b"zrank", b"zrevrank"]), key, rng.choice(MEMBERS)],
        [b"zmscore", key, *MEMBERS],
        [b"zscan", key, b"0", b"match", rng.choice([b"*", b"a*"])],
        [b"geosearch", key, *arguments("fromlonlat 13 38 byradius 99 km withhash")],
        [b"dump", key],
        [b"raftkv.revisions", *KEYS],
    ]


def check_against_rows(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packed_zset, "MAX_BYTES", 140)
    rng = random.Random(seed)
    drivers = rows, newest, rising = Driver(version=2), Driver(), Driver(version=1)
    for driver in drivers:
        driver.machine = KvMachine(driver.store, bucket_rows=TINY_BUCKET)
    layouts = set()
    for step in range(90):
        rising.version = 1 if step < 20 else 3
        requests = [write_request(rng) for _ in range(rng.choice([1, 1, 6]))]
        passed_ms, reads = rng.randrange(5), read_requests(rng)
        seen = []
        for driver in drivers:
            driver.now_ms += passed_ms
            seen.append([*driver.write(*requests), *map(driver.read, reads)])
        assert seen[0] == seen[1] == seen[2], (requests, reads)
        for driver in (rows, newest):
            check_indexes(driver.store, TINY_BUCKET)
        found = collections(newest)
        indexes = sum(newest.store.count(one.prefix + b"t", one.end) for one in found)
        assert newest.store.count(ELEMENTS, ELEMENTS_END) == sum(one.rows for one in found) + indexes
        assert not any(one.packed for one in collections(rows)), "version 2 has packed a sorted set"
        layouts |= {bool(one.packed) for one in found}
    assert layouts == {True, False}


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(60))
def test_both_layouts_give_the_same_results(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same commands at version 2, at version 3 and across the upgrade reply alike, and leave no stray row."""
    check_against_rows(seed, monkeypatch)


@pytest.mark.parametrize("fits", [numbered(BUCKET_ROWS), [b"0", b"m" * (packed_zset.MAX_BYTES - 10)]], ids=len)
def test_a_set_is_converted_at_the_limits(fits: list[bytes]) -> None:
    """A new score converts nothing. One more member converts the set for good."""
    driver = Driver()
    [count, _] = driver.write([b"zadd", b"z", *fits], [b"zincrby", b"z", b"7", fits[1]])
    assert not driver.store.count(ELEMENTS, ELEMENTS_END)
    driver.write("zadd z inf x")
    check_indexes(driver.store, BUCKET_ROWS)
    assert driver.write("zrank z x", "zrem z x") == [count, 1]
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == 2 * count


def test_an_undone_conversion_leaves_no_trace() -> None:
    """A second conversion finds neither the rows nor the cached bounds nor the rank moves of the first."""
    changes = Changes(empty_store(), 1, 0, 3)
    AddMembers(b"z", ((b"b", 5.0),)).apply(changes)
    before = dict(changes.rows)
    changes.begin_transaction()
    AddMembers(b"z", tuple((b"%d" % number, 9.0) for number in range(200))).apply(changes)
    assert next(zset.elements_of(changes, changes.open(b"z", SORTED_SET))) == (b"b", 5.0)
    changes.undo_transaction()
    assert (changes.rows, changes.rank_moves) == (before, {})
    AddMembers(b"z", ((b"a" * 9000, 1.0),)).apply(changes)
    assert [score for _, score in zset.elements_of(changes, changes.open(b"z", SORTED_SET))] == [1.0, 5.0]


def test_a_cursor_means_the_same_in_both_layouts() -> None:
    """A scan may continue on a replica that has not converted the set yet, and still returns each member once."""
    behind, ahead = Driver(), Driver()
    behind.write([b"zadd", b"z", *numbered(BUCKET_ROWS)])
    ahead.write([b"zadd", b"z", *numbered(BUCKET_ROWS)], "zadd z 0 new")
    cursor, first = ahead.read("zscan z 0 count 50 match m*")
    end, rest = behind.read([b"zscan", b"z", cursor])
    assert (end, sorted(first[::2] + rest[::2])) == (b"0", sorted(numbered(BUCKET_ROWS)[1::2]))


def test_searching_a_row_is_charged(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short name costs as much as the row in which it is sought."""
    driver = Driver()
    driver.write([b"zadd", b"z", b"0", b"m" * 8000])
    monkeypatch.setattr(cost_limits, "MAX_WORK", 1000)
    with pytest.raises(CommandError, match="compute for more"):
        GetScores(b"z", (b"m",) * 1000).read(Changes(driver.store, 9, 0, 3, collections=1))


@pytest.mark.parametrize("row", [bytes(9), bytes(16) + b"\xf5a\xf5", bytes(16) + b"xa\xf5b\xf5"])
def test_a_corrupt_row_is_damage(row: bytes) -> None:
    """It never becomes a reply."""
    with pytest.raises(StateDamaged):
        zset.elements_of(Keyspace(empty_store(), 0), Collection(b"z", SORTED_SET, bytes(12), 2, 0, 0, packed=row))
