"""Sorted sets, beyond what Redis can check: stored rows, costs and limits."""

import math
import random
import struct
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.kv.algorithms.floats import encode, from_sortable, sortable_after, to_sortable
from raftkv.kv.batch import SessionBatch
from raftkv.kv.commands.sorted_sets import PopMembers
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.limits import cost_limits
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import Failure, Pairs, Reply
from raftkv.kv.rows.encoding import SORTED_SET
from raftkv.kv.state import keyspace
from raftkv.kv.state.keyspace import MAX_INLINE_ELEMENTS, Changes, Keyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types import packed_zset
from raftkv.kv.types.rank_index import settle_all
from raftkv.kv.types.zset import put
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from tests.kv.driver import Driver, arguments, batch, empty_store, lower_limits
from tests.scale import scaled

any_score = st.floats(allow_nan=False)


@pytest.mark.long
@given(any_score, any_score)
def test_the_bytes_of_scores_sort_as_the_scores(one: float, other: float) -> None:
    """They are equal for equal scores, 0 and -0 among them, read back, and what is behind one is not behind the next."""
    assert (to_sortable(one) < to_sortable(other)) == (one < other)
    assert (to_sortable(one) == to_sortable(other)) == (one == other)
    assert from_sortable(to_sortable(one)) == one
    assert to_sortable(one) < sortable_after(one)
    if one < other:
        assert sortable_after(one) <= to_sortable(other)


def check_rows(driver: Driver) -> None:
    """The rows of elements are those of the sorted sets, two for each member, and agree."""
    expected = {}
    keys = Keyspace(driver.store, driver.now_ms)
    for key in (b"a", b"b", b"c"):
        found = keys.collection(key, SORTED_SET)
        reply = driver.read([b"zrange", key, b"0", b"-1", b"withscores"])
        assert isinstance(reply, Pairs)
        assert len(reply.pairs) == (0 if found is None else found.count)
        for member, score in reply.pairs:
            assert found is not None
            assert isinstance(member, bytes)
            assert isinstance(score, float)
            own = found.prefix + b"m"
            expected[own + found.hashed(member)[len(found.prefix) :]] = struct.pack(">d", score)
            expected[found.prefix + b"s" + to_sortable(score) + member] = b""
    assert dict(driver.store.scan(b"e", b"f")) == expected


REQUESTS = (
    "zadd a 1 x 2 y", "zadd a gt ch 3 x", "zincrby a -5 y", "zincrby b inf x", "zincrby b -inf x", "zrem a x", "zrem a x y z",
    "zpopmin a", "zpopmax b 2", "zmpop 2 a b min count 2", "zrangestore c a 0 1", "zrangestore a a (1 9 byscore",
    "zremrangebyrank a 0 0", "zremrangebyscore b -1 3", "zremrangebyscore a -inf +inf", "zremrangebylex a [x +",
    "zunionstore c 2 a b weights 2 -1", "zinterstore a 2 a b", "zdiffstore b 2 a b", "zadd b 1 x 1 y 1 z 1 u", "zadd a 0 x 0 y 0 z",
    "del a", "set b v", "del b", "rename a b", "pexpire a 1",
)  # fmt: skip


@pytest.mark.long
def test_no_row_is_left_behind() -> None:
    """Whatever is done to sorted sets, one by one or several in a batch, the store holds the two rows of each member, which agree, and no
    other row of an element. Version 2 packs nothing."""
    rng = random.Random(1)
    driver = Driver(version=2)
    for _ in range(400):
        driver.write(*rng.choices(REQUESTS, k=rng.choice([1, 1, 4])))
        if rng.random() < 0.2:
            driver.pass_ms(5)
        if isinstance(driver.run("type b"), Failure) or driver.run("get b") != b"v":
            check_rows(driver)


@pytest.mark.long
@pytest.mark.parametrize("few_steps", [False, True])
def test_a_replica_that_remembers_no_edges_answers_the_same(monkeypatch: pytest.MonkeyPatch, few_steps: bool) -> None:
    """A machine that is reloaded before every entry comes to the same replies and the same digest as one that goes on. With `few_steps`
    in an entry, of which each deleted row that it passes is one, both refuse the same commands."""
    monkeypatch.setattr(keyspace, "SKIPPED_ROWS_PER_STEP", 1)
    monkeypatch.setattr(packed_zset, "MAX_BYTES", 11)  # a second member converts a set to rows
    rng = random.Random(2)
    driver, other = Driver(), Driver()
    requests = [
        *REQUESTS,
        *("zpopmin a", "zpopmax a", "zpopmin b", "zpopmax b", "zadd a 4 p 5 q", "zincrby a -9 q") * 2,
    ]
    for _ in range(scaled(4_000) if few_steps else 400):
        chosen = rng.choices(requests, k=rng.choice([1, 3, 8]))
        other.machine = KvMachine(other.store)
        if few_steps:
            monkeypatch.setattr(cost_limits, "MAX_STEPS", rng.randrange(5, 40))
        assert driver.write(*chosen) == other.write(*chosen)
        assert driver.machine.digest == other.machine.digest


def test_the_cost_of_an_entry_does_not_depend_on_the_cache():
    """The cost decides which commands are deferred, so a restarted replica must count the same steps."""
    steps = []
    for restarted in (False, True):
        driver = Driver()
        driver.write([b"zadd", b"a", *(part for n in range(200) for part in (b"%d" % n, b"m%d" % n))])
        driver.write("zpopmin a")
        if restarted:
            driver.machine = KvMachine(driver.store)
        pops = encode_commands([parse_request([b"zpopmin", b"a"])] * 40)
        session_batch = SessionBatch(0, driver.session, driver.next, 0, 40, pops)
        steps.append(driver.apply(batch([session_batch], driver.now_ms)).steps)
    assert steps[0] == steps[1] > 0


class _Counted(ModelStore):
    """A store that counts the rows that scans find."""

    def __init__(self) -> None:
        super().__init__(SimDisk(random.Random(0)), "store")
        self.found = 0

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for row in super().scan(start, end, limit=limit, backwards=backwards):
            self.found += 1
            yield row


@pytest.mark.long
@pytest.mark.parametrize("pop", ["zpopmin a", "zpopmax a"])
def test_a_pop_does_not_pass_over_what_was_popped_before(pop: str) -> None:
    """Many pops in one entry cost about the same each, however many were before them."""
    store = _Counted()
    driver = Driver(store)
    driver.write([b"zadd", b"a", *(part for n in range(900) for part in (b"%d" % n, b"m%d" % n))])
    before = store.found
    assert len(driver.write(*[pop] * 800)) == 800
    assert store.found - before < 3 * 800


@pytest.mark.parametrize("request_", ["zrange a 0 0", "zrangebyscore a -inf 99 limit 0 1"])
def test_a_look_at_the_first_member_does_not_pass_over_what_was_popped(
    monkeypatch: pytest.MonkeyPatch, request_: str
) -> None:
    """The store is asked for rows from the last one on that was taken away, and for none before it."""
    driver = with_members(50)
    for _ in range(40):
        driver.write("zpopmin a")
    scan, asked = driver.store.scan, []

    def watched(start: bytes, end: bytes, **options: bool) -> Iterator[tuple[bytes, bytes]]:
        asked.append(start)
        return scan(start, end, **options)

    monkeypatch.setattr(driver.store, "scan", watched)
    assert driver.read(request_) == [b"000040"]
    assert [start.endswith(to_sortable(39) + b"000039") for start in asked] == [True]


def test_failed_command_discards_its_cached_bounds() -> None:
    """The members that it took away are found again, also from the other end, and a smaller one that it added is not."""
    driver = with_members(20)
    changes = Changes(driver.store, 100, driver.now_ms, 1, 1)
    assert pops(changes, "zpopmin", 1) == [b"000000"]
    for _ in range(2):
        changes.mark()
        found = changes.open(b"a", SORTED_SET)
        put(changes, found, b"less", None, -7.0)
        changes.save(found)
        assert pops(changes, "zpopmin", 4) == [b"less", b"000001", b"000002", b"000003"]
        assert pops(changes, "zpopmax", 2) == [b"000019", b"000018"]
        changes.rollback()
    assert pops(changes, "zpopmin", 2) == [b"000001", b"000002"]
    assert pops(changes, "zpopmax", 1) == [b"000019"]


def pops(changes: Changes, name: str, count: int) -> list[Reply]:
    """The members that so many pops take from an end."""
    taken = [PopMembers(b"a", -1, name == "zpopmax").apply(changes) for _ in range(count)]
    return [reply[0] for reply in taken if isinstance(reply, list)]


def with_members(count: int) -> Driver:
    """A machine with a sorted set of so many members, whose scores are their numbers."""
    store = empty_store()
    changes = Changes(store, 1, 0, 2)
    found = changes.open(b"a", SORTED_SET)
    for number in range(count):
        put(changes, found, b"%06d" % number, None, float(number))
    changes.save(found)
    settle_all(changes)
    store.write(changes.rows)
    return Driver(store)


class Visits(Keyspace):
    """Counts the elements that a read visits."""

    def __init__(self, driver: Driver) -> None:
        super().__init__(driver.store, driver.now_ms, visits=10**9)

    def of(self, request: str) -> tuple[Reply, int]:
        """The reply, and how many elements it visited."""
        before = self._visits or 0
        reply = parse_request(arguments(request)).read(self)  # type: ignore[attr-defined]
        return reply, before - (self._visits or 0)


@pytest.mark.parametrize(
    ("request_", "most"),
    [
        ("zrange a 0 9", 10),
        ("zrange a -10 -1", 10),
        ("zrange a 100 109", 120),
        ("zrange a 2890 2899", 120),
        ("zrange a 0 9 rev", 10),
        ("zrevrange a 2890 2899", 120),
        ("zrangebyscore a 2000 2004", 5),
        ("zrangebyscore a (1999 +inf limit 0 5", 5),
        ("zrevrangebyscore a 1500 -inf limit 3 2", 5),
        ("zcount a 1000 1099", 170),
        ("zscore a 001500", 0),
        ("zcard a", 0),
        ("zrank a 000100", 80),
        ("zrank a 002900", 80),
        ("zrevrank a 000100", 80),
        ("zrank a 001500", 80),
    ],
)
def test_a_read_visits_what_it_asks_for(request_: str, most: int) -> None:
    """A rank costs a part of one bucket of the index, and a range of scores costs what is in it."""
    driver = with_members(3000)
    reply, visited = Visits(driver).of(request_)
    assert not isinstance(reply, Failure)
    assert visited <= most


def test_a_range_of_members_with_one_score_visits_what_is_in_it() -> None:
    """Where all scores are the same, the first member of the range is found at once."""
    driver = Driver()
    driver.write([b"zadd", b"a", *[part for number in range(1000) for part in (b"0", b"%06d" % number)]])
    for request in ("zrangebylex a [000500 (000510", "zlexcount a (000499 [000509"):
        reply, visited = Visits(driver).of(request)
        assert reply == 10 or (isinstance(reply, list) and len(reply) == 10)
        assert visited <= 13


@pytest.mark.long
def test_a_read_of_many_members_is_for_another_thread() -> None:
    """Ranks and counts are not, however large the set is."""
    driver = with_members(2 * MAX_INLINE_ELEMENTS + 2000)
    for request in ("zrange a 0 -1", "zunion 1 a", "zintercard 2 a a"):
        with pytest.raises(TooSlowForLoop):
            driver.read(request)
        view = driver.machine.view()
        assert not isinstance(view.read(parse_request(arguments(request))), Failure)
        view.close()
    assert (driver.read("zrank a 003000"), driver.read("zcount a -inf inf")) == (3000, 6000)


def test_a_write_visits_a_bounded_number_of_elements(monkeypatch: pytest.MonkeyPatch) -> None:
    """A command that would visit more is refused and changes nothing, wherever it stands in its entry. To remove all, or a member by name,
    visits none."""
    lower_limits(monkeypatch, elements=100)
    driver = with_members(150)
    before = list(driver.store.scan(b"e", b"f"))
    for request in (
        "zunionstore b 1 a",
        "zrangestore b a 0 -1",
        "zremrangebyrank a 1 -1",
        "zremrangebyscore a 5 inf",
        "zpopmin a 101",
    ):
        reply = driver.run(request)
        assert isinstance(reply, Failure)
        assert "would visit more than" in reply.message
        assert list(driver.store.scan(b"e", b"f")) == before
    assert driver.write("zrangestore b a 0 49", "zunionstore c 1 b", "zrangestore b a 0 49") == [50, 50, 50]
    assert driver.run("zremrangebyscore a -inf +inf") == 150
    assert driver.run("zcard a") == 0


def test_the_bound_of_a_write_is_known() -> None:
    """It is part of the rules that are the same on every node."""
    assert [Changes(empty_store(), 1, 0, version).visits_left for version in (1, 2)] == [100_000, 1_100_000]


def test_keys_that_gain_members_are_reported() -> None:
    """Those that wait for members look at the keys that gained some, and at no other."""
    store = with_members(3).store
    for request, expected in (
        ("zadd a 5 new", [b"a"]),
        ("zadd a 5 000001", []),
        ("zadd a xx 5 new", []),
        ("zincrby b 1 new", [b"b"]),
        ("zincrby a 1 000001", []),
        ("zrem a 000001", []),
        ("zunionstore c 1 a", [b"c"]),
        ("zrangestore c a 5 9", []),
    ):
        changes = Changes(store, 2, 0, 1, 1)
        parse_request(arguments(request)).apply(changes)  # type: ignore[attr-defined]
        assert list(changes.pushed) == expected, request


def test_scores_are_stored_without_a_sign_of_zero() -> None:
    """-0 is stored as 0, so that two sets that are equal are the same rows."""
    assert encode(-0.0) == encode(0.0)
    driver = Driver()
    driver.run("zadd a -0 x")
    reply = driver.run("zscore a x")
    assert isinstance(reply, float)
    assert math.copysign(1, reply) == 1


def test_random_members_follow_from_the_number() -> None:
    """The same number chooses the same members, another one others; with a count they differ, with a negative one they need not."""
    driver = with_members(1000)

    def chosen(request: str, number: int) -> Reply:
        return driver.machine.view().read(parse_request(arguments(request), lambda: number))

    assert chosen("zrandmember a", 5) == chosen("zrandmember a", 5)
    assert len({chosen("zrandmember a", number) for number in range(50)}) > 25
    some = chosen("zrandmember a 20 withscores", 7)
    assert isinstance(some, Pairs)
    assert len(dict(some.pairs)) == 20
    assert all(isinstance(member, bytes) and int(member) == score for member, score in some.pairs)
    again = chosen("zrandmember a -3000", 7)
    assert isinstance(again, list)
    assert len(again) == 3000


def test_a_scan_returns_every_member_once() -> None:
    """Over as many calls as it takes."""
    driver = with_members(1000)
    found: list[Reply] = []
    cursor = b"0"
    calls = 0
    while calls == 0 or cursor != b"0":
        reply = driver.read([b"zscan", b"a", cursor, b"count", b"50"])
        assert isinstance(reply, list)
        assert isinstance(reply[0], bytes)
        assert isinstance(reply[1], list)
        cursor = reply[0]
        found += reply[1][::2]
        calls += 1
    assert calls >= 20
    assert sorted(map(repr, found)) == [repr(b"%06d" % number) for number in range(1000)]
