"""Packed hashes and sets hold what rows hold, also while they are converted and while the machine version rises."""

import random
from collections import Counter

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.algorithms.sampling import Draws, draw_one, draw_signed
from raftkv.kv.commands.hashes import SetFields
from raftkv.kv.commands.sets import AddMembers
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import CommandError, Reply, SetReply
from raftkv.kv.rows.encoding import ELEMENTS, ELEMENTS_END, HASH, SET, VALUES, VALUES_END, decode_value
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types import hash_set, packed
from raftkv.kv.types.collection import Collection, decode_collection
from tests.kv.driver import Driver, arguments, empty_store

HASHES, SETS = [b"h", b"i"], [b"s", b"t", b"u"]
NAMES = [*(b"%d" % number for number in range(-3, 9)), b"", b"a", b"\xf5", b"\xf6a", b"\xf71", b"n" * 65]
VALUES_OF_FIELDS = [b"1", b"2", b"", b"a", b"\xf5a\xf6", b"\xf70", b"v" * 64, b"v" * 65, b"v" * 300]


def collections(driver: Driver) -> list[Collection]:
    return [decode_collection(b"", decode_value(row)) for _, row in driver.store.scan(VALUES, VALUES_END)]


def is_packed(driver: Driver) -> bool:
    """Return whether the only collection is packed, and check that it has no other rows then."""
    [found] = collections(driver)
    assert driver.store.count(found.prefix, found.end) == (0 if found.packed else found.count)
    return bool(found.packed)


def fields(count: int, size: int = 1) -> list[bytes]:
    return [part for number in range(count) for part in ((b"%d" % number).rjust(size), b"v" * size)]


def write_request(rng: random.Random) -> list[bytes]:
    one, members, names = rng.choice(HASHES), rng.choice(SETS), rng.choices(NAMES, k=rng.randint(1, 5))
    chosen = [b"fields", b"%d" % len(names), *names]
    same_type = rng.choice([HASHES, SETS])
    return rng.choice(
        [
            *[[b"hset", one, *(part for name in names for part in (name, rng.choice(VALUES_OF_FIELDS)))]] * 4,
            [b"hsetnx", one, names[0], rng.choice(VALUES_OF_FIELDS)],
            [b"hincrby", one, names[0], b"7"],
            [b"raftkv.hcas", one, names[0], rng.choice(VALUES_OF_FIELDS), b"ifeq", b"1"],
            [b"hdel", one, *names],
            [b"hpexpire", one, b"%d" % rng.randrange(40), *chosen],
            [b"hpersist", one, *chosen],
            *[[b"sadd", members, *names]] * 4,
            [b"srem", members, *names],
            [b"smove", members, rng.choice(SETS), names[0]],
            [rng.choice([b"sunionstore", b"sinterstore", b"sdiffstore"]), members, *rng.choices(SETS, k=2)],
            [b"copy", *rng.sample(same_type, 2), b"replace"],
            [b"rename", *rng.sample(same_type, 2)],
            [b"del", rng.choice(same_type)],
            [b"pexpire", rng.choice(same_type), b"%d" % rng.randrange(40)],
        ]
    )


READS = [
    *([command, key] for command in (b"hgetall", b"hlen", b"pttl") for key in HASHES),
    *([b"hmget", key, *NAMES] for key in HASHES),
    *([b"hpttl", key, b"fields", b"%d" % len(NAMES), *NAMES] for key in HASHES),
    *([b"smismember", key, *NAMES] for key in SETS),
    *([command, *keys] for command in (b"sunion", b"sinter", b"sdiff") for keys in (SETS, SETS[:2], SETS[2:])),
    *map(
        arguments,
        ["zunion 2 s t withscores", "zinter 2 s u", "sort_ro t alpha get h*->1", "raftkv.revisions h i s t u"],
    ),
]


def unordered(reply: Reply) -> object:
    return sorted(reply.members) if isinstance(reply, SetReply) else reply


def check_against_rows(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, limit in {"FEW_ELEMENTS": 5, "MAX_ELEMENTS": 9, "MAX_BYTES": 200, "MAX_LONG_BYTES": 250}.items():
        monkeypatch.setattr(packed, name, limit)
    rng = random.Random(seed)
    drivers = rows, newest, rising = Driver(version=2), Driver(), Driver(version=2)
    layouts = set()
    for step in range(80):
        rising.version = 2 if step < 30 else 3
        requests = [write_request(rng) for _ in range(rng.choice([1, 1, 6]))]
        passed_ms, reads = rng.randrange(5), READS if step % 20 == 19 else rng.sample(READS, 4)
        seen = []
        for driver in drivers:
            driver.now_ms += passed_ms
            seen.append([*driver.write(*requests), *(unordered(driver.read(read)) for read in reads)])
            found = collections(driver)
            with_ttl = sum(2 * driver.store.count(one.expiries.prefix + b"f", one.expiries.end) for one in found)
            assert driver.store.count(ELEMENTS, ELEMENTS_END) == sum(one.rows for one in found) + with_ttl
        assert seen[0] == seen[1] == seen[2], requests
        assert not any(one.packed for one in collections(rows)), "version 2 has packed a collection"
        layouts |= {(one.kind, bool(one.packed)) for one in collections(newest)}
    assert layouts == {(HASH, True), (HASH, False), (SET, True), (SET, False)}


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(60))
def test_both_layouts_give_the_same_results(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The same commands at version 2, at version 3 and across the upgrade reply alike, and leave no stray row."""
    check_against_rows(seed, monkeypatch)


@pytest.mark.parametrize(
    ("fits", "too_much"),
    [
        ([b"hset", b"k", *fields(512)], "hset k one more"),
        ([b"hset", b"k", *fields(128, 64)], "hset k one more"),
        ([b"hset", b"k", *fields(100, 30)], "hset k long " + "v" * 65),
        ([b"hset", b"k", b"f", b"v" * 2040], "hset k one more"),
        ([b"sadd", b"k", *fields(512)[::2]], "sadd k 512"),
        ([b"sadd", b"k", *fields(128, 64)[::2]], "sadd k more"),
    ],
)
def test_a_collection_is_converted_at_the_limits(fits: list[bytes], too_much: str) -> None:
    """Repeating a write changes nothing. One more element converts the collection for good."""
    driver = Driver()
    [count, _] = driver.write(fits, fits)
    assert is_packed(driver)
    assert driver.run(too_much) == 1
    assert not is_packed(driver)
    assert driver.run([b"hdel" if fits[0] == b"hset" else b"srem", *arguments(too_much)[1:3]]) == 1
    assert (is_packed(driver), collections(driver)[0].count) == (False, count)


def test_an_undone_conversion_leaves_no_trace() -> None:
    """After a rollback the hash is packed again and in its order, and a second conversion finds none of the old rows."""
    changes = Changes(empty_store(), 1, 0, 3)
    SetFields(b"h", (b"z", b"1", b"a", b"2"), True).apply(changes)
    before = dict(changes.rows)
    changes.begin_transaction()
    SetFields(b"h", (b"undone", b"", *fields(600)), True).apply(changes)
    changes.undo_transaction()
    assert changes.rows == before
    SetFields(b"h", (b"long", b"v" * 5000), True).apply(changes)
    assert sorted(hash_set.names_of(changes, changes.open(b"h", HASH))) == [b"a", b"long", b"z"]


def test_a_cursor_means_the_same_in_both_layouts() -> None:
    """A scan may continue on a replica that has not converted the hash yet, and still returns each field once."""
    behind, ahead = Driver(), Driver()
    behind.write([b"hset", b"h", *fields(300)])
    ahead.write([b"hset", b"h", *fields(300)], [b"hset", b"h", b"0", b"v" * 5000])
    cursor, first = ahead.read("hscan h 0 count 100 novalues")
    end, rest = behind.read([b"hscan", b"h", cursor, b"novalues"])
    assert (len(first), end, sorted(first + rest)) == (100, b"0", sorted(fields(300)[::2]))


def test_field_expiry_and_tracking_keep_the_order() -> None:
    """A TTL moves no field, and the feed reports the changes across a conversion and a deletion."""
    driver = Driver()
    [cursor, *_] = driver.write("raftkv.htrack h", "hset h z 1 m 2 a 3 k 4", "hpexpire h 10 fields 1 m")
    driver.write("hpexpire h 1000 fields 1 z")
    driver.pass_ms(20)
    assert (driver.read("hkeys h"), is_packed(driver)) == ([b"z", b"a", b"k"], True)
    driver.write("del h", "hset h b 1", [b"hset", b"h", b"c", b"v" * 5000])
    assert b"".join(driver.read(f"raftkv.hwatch h {cursor} names")[1]) == b"zmakmzakbc"


def test_older_entries_list_integers_as_they_did() -> None:
    """The order is part of a stored reply. From version 3, sets that were written earlier ascend too."""
    members = [b"%d" % number for number in range(20)]
    for version, ascends in ((2, False), (3, True)):
        driver = Driver(version=2)
        driver.write([b"sadd", b"s", *members])
        driver.version = version
        assert (driver.run("spop s 20").members == members) == ascends


def test_every_packed_member_can_be_popped() -> None:
    """Replicas pop the same members, and each member once."""
    leader, follower = Driver(), Driver()
    members = fields(200)[::2]
    leader.write([b"sadd", b"s", *members])
    *single, some, rest = leader.write(*["spop s"] * 50, "spop s 2", "spop s 200")
    follower.follow(leader.log)
    assert sorted([*single, *some.members, *rest.members]) == sorted(members)
    assert follower.machine.digest == leader.machine.digest
    assert not collections(leader)


@pytest.mark.parametrize("count", [None, 2, -2])
def test_a_script_may_draw_thousands_of_times(count: int | None) -> None:
    """The elements that a draw passes over use up neither limit of a command as fast as visits would."""
    driver = Driver()
    driver.write([b"sadd", b"s", *(b"%d" % number for number in range(packed.MAX_ELEMENTS))])
    changes = Changes(driver.store, 9, 0, 3, collections=1)
    found = changes.open(b"s", SET)
    assert found.packed
    drawn = [draw_one(changes, found, Draws(1))] if count is None else draw_signed(changes, found, count, Draws(1))
    assert changes.budget.steps == len(drawn) == abs(count or 1)
    assert 0 < changes.budget.worked < cost_limits.MAX_WORK // 20_000


def test_each_packed_selection_is_equally_likely() -> None:
    """Of four members, each of the six pairs comes as often as chance allows, in the order of insertion."""
    driver = Driver()
    driver.write("sadd s d c b a")
    keys = Changes(driver.store, 9, 0, 3, collections=1)
    found = keys.open(b"s", SET)
    samples = (draw_signed(keys, found, 2, Draws(number)) for number in range(600))
    pairs = Counter(b"".join(hash_set.name_of(row) for row, _ in sample) for sample in samples)
    assert pairs.keys() == {b"dc", b"db", b"da", b"cb", b"ca", b"ba"}
    assert min(pairs.values()) > 60


def test_rewriting_and_searching_a_row_are_charged(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short command costs as much as the row that it rewrites or searches."""
    driver = Driver()
    driver.write([b"hset", b"h", *fields(100, 64)], [b"sadd", b"s", *fields(100, 64)[::2]])
    monkeypatch.setattr(cost_limits, "MAX_WORK", 1000)
    changes = Changes(driver.store, 9, 0, 3, collections=2)
    with pytest.raises(CommandError, match="compute for more"):
        AddMembers(b"s", (b"m",) * 1000).apply(changes)
    monkeypatch.setattr(cost_limits, "MAX_HELD_BYTES", 10_000)
    changes = Changes(driver.store, 9, 0, 3, collections=2)
    changes.begin_transaction()
    with pytest.raises(CommandError, match="rewrite more"):
        SetFields(b"h", (b"f", b"v"), True).apply(changes)


def test_many_rewritten_rows_add_to_the_load_of_an_entry() -> None:
    """So short commands on many packed hashes are deferred before their rows fill the memory."""
    driver = Driver()
    driver.write([b"hset", b"h", *fields(100, 64)])
    changes = Changes(driver.store, 9, 0, 3, collections=1)
    for number in range(2000):
        changes.put_string(b"%d" % number, b"")
    SetFields(b"h", (b"f", b"v"), True).apply(changes)
    assert changes.budget.load >= 100 * 128 >> 8


def test_a_corrupt_row_is_damage() -> None:
    """It never becomes a reply."""
    found = Collection(b"h", HASH, bytes(12), 2, 0, 0, packed=b"s\xf5a\xf61\xf5b")
    with pytest.raises(StateDamaged):
        hash_set.items(Keyspace(empty_store(), 0), found)
