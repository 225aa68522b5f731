"""The rank index of sorted sets: its answers and rows against a plain model, its cost, and its migration."""

import random

import pytest

from raftkv.kv.commands.table import encode_commands
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import OK, Failure
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.rows.encoding import RANKS_ROW, value_key
from raftkv.kv.state.metered_keyspace import MeteredKeyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.sim.checkers.ranks import check_indexes
from raftkv.sim.trace import Violation
from tests.kv.database_requests import apply, parsed, read
from tests.kv.driver import Driver, empty_store, lower_limits, rows_of

KEYS = ("a", "b", "c")


def tiny(bucket_rows=4, version=2, store=None):
    """Return a driver whose indexes have tiny buckets and nodes."""
    driver = Driver(store, version=version)
    driver.machine = KvMachine(driver.store, bucket_rows=bucket_rows)
    return driver


def zadd(key, scores):
    return f"ZADD {key} " + " ".join(f"{score} {member}" for member, score in scores.items())


def index_rows(driver):
    return [name for name, _ in rows_of(driver.store) if name[:1] == b"e" and name[13:14] in b"uv"]


def numbered(count, start=0):
    return {f"m{number}": number for number in range(start, start + count)}


def check(driver, bucket_rows=4):
    try:
        check_indexes(driver.store, bucket_rows)
    except Violation as violation:
        pytest.fail(str(violation))


class Model:
    """Draws requests on three sorted sets, and predicts their replies."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.sets = {key: {} for key in KEYS}
        self.scores = self.rng.choice((1, 1, 8, 1000))

    def order(self, key):
        return sorted(self.sets[key], key=lambda member: (self.sets[key][member], member))

    def member(self):
        return "m" * self.rng.randint(1, 2) + str(self.rng.randrange(90))

    def write(self):
        rng, sets = self.rng, self.sets
        key, other = rng.sample(KEYS, 2)
        order = self.order(key)
        kind = rng.choices(
            ("add", "remove", "ranks", "pop", "delete", "copy", "rename", "union"), (12, 3, 4, 2, 1, 1, 1, 1)
        )
        match kind[0]:
            case "remove" if order:
                gone = rng.sample(order, rng.randint(1, len(order)))[: rng.choice((2, 200))]
                request, reply = f"ZREM {key} {' '.join(gone)}", len(gone)
            case "ranks":
                start = rng.randrange(len(order) + 1)
                stop = start + rng.randrange(30)
                gone = order[start : stop + 1]
                request, reply = f"ZREMRANGEBYRANK {key} {start} {stop}", len(gone)
            case "pop" if order:
                gone = order[-1:]
                request, reply = f"ZPOPMAX {key}", [gone[0].encode(), sets[key][gone[0]]]
            case "delete":
                gone, request, reply = order, f"DEL {key}", int(bool(order))
            case "copy" if order:
                sets[other] = dict(sets[key])
                return f"COPY {key} {other} REPLACE", 1
            case "rename" if order:
                sets[other], sets[key] = sets[key], {}
                return f"RENAME {key} {other}", OK
            case "union":
                sets[other] = {
                    member: sets[key].get(member, 0) + sets[other].get(member, 0) for member in sets[key] | sets[other]
                }
                return f"ZUNIONSTORE {other} 2 {key} {other}", len(sets[other])
            case _:
                new = {self.member(): rng.randrange(self.scores) for _ in range(rng.choice((1, 3, 40)))}
                sets[key] |= new
                return zadd(key, new), len(sets[key]) - len(order)
        for member in gone:
            del sets[key][member]
        return request, reply

    def read(self):
        rng = self.rng
        key = rng.choice(KEYS)
        order, scores = self.order(key), self.sets[key]
        low, high = sorted(rng.randint(-1, self.scores) for _ in range(2))
        first, last = sorted((self.member(), self.member()))
        by_score = [member.encode() for member in order if low < scores[member] <= high]
        by_name = [member.encode() for member in order if first < member <= last]
        names, at = [member.encode() for member in order], rng.randrange(len(order) + 2)
        member = rng.choice(order or ["none"])
        choices = [
            (f"ZRANK {key} {member}", order.index(member) if order else None),
            (f"ZREVRANK {key} {member}", order[::-1].index(member) if order else None),
            (f"ZRANGE {key} {at} {at + 6}", names[at : at + 7]),
            (f"ZREVRANGE {key} {at} {at + 6}", names[::-1][at : at + 7]),
            (f"ZCOUNT {key} ({low} {high}", len(by_score)),
            (f"ZRANGEBYSCORE {key} ({low} {high} LIMIT {at // 2} 3", by_score[at // 2 :][:3]),
            (f"ZREVRANGEBYSCORE {key} {high} ({low} LIMIT {at // 2} -1", by_score[::-1][at // 2 :]),
        ]
        if self.scores == 1:
            choices += [
                (f"ZLEXCOUNT {key} ({first} [{last}", len(by_name)),
                (f"ZLEXCOUNT {key} [{first} ({last}", sum(first <= each < last for each in order)),
                (f"ZRANGEBYLEX {key} - + LIMIT {at} 3", names[at : at + 3]),
                (f"ZREVRANGEBYLEX {key} [{last} ({first} LIMIT {at // 3} 4", by_name[::-1][at // 3 :][:4]),
            ]
        return rng.choice(choices)


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(120))
def test_ranks_match_a_plain_model(seed):
    """Reads inside and between entries agree with a sorted list, before, during and after the migration."""
    model = Model(seed)
    rng = model.rng
    bucket_rows = rng.choice((2, 3, 4, 10))
    driver = tiny(bucket_rows, version=1)
    for entry in range(60):
        if entry == 10:
            assert not index_rows(driver)
            driver.version = 2
        steps = [rng.choice((model.write, model.write, model.read))() for _ in range(rng.choice((1, 4, 12)))]
        assert driver.write(*(request for request, _ in steps)) == [reply for _, reply in steps]
        for request, reply in (model.read() for _ in range(4)):
            assert driver.read(request) == reply, request
        if entry >= 10:
            check(driver, bucket_rows)
        if rng.random() < 0.1:
            driver.machine = KvMachine(driver.store, bucket_rows=bucket_rows)
    assert driver.store.get(RANKS_ROW) is None
    driver.write(*(f"ZREM {key} none {' '.join(model.sets[key])}" for key in KEYS))
    assert not [name for name, _ in rows_of(driver.store) if name[:1] == b"e"]


def test_an_undone_transaction_leaves_no_trace(monkeypatch):
    """A transaction that changes and searches the index, and then exceeds a limit, is undone between two writes."""
    driver = tiny()
    driver.write(zadd("a", numbered(60)))
    lower_limits(monkeypatch, elements=40)
    inside = [zadd("a", numbered(30, 100)), "ZREMRANGEBYRANK a 20 30", "ZREM a m1 m2", "ZRANGESTORE b a 0 -1"]
    undone = Transaction((), encode_commands([parsed(f"0 {line}") for line in inside]))
    failing = parsed("0 ZINCRBY a -inf top")
    replies = apply(driver, parsed("0 ZADD a -1 first inf top"), undone, failing, parsed("0 ZRANK a m40"))
    assert [type(reply) for reply in replies[1:3]] == [Failure, Failure]
    assert replies[3] == 41
    check(driver)
    assert driver.read("ZCOUNT a 10 inf") == 51


@pytest.mark.parametrize("deletion", ["DEL a", "SET a string", "RENAME b a"])
def test_a_set_whose_deletion_is_undone_keeps_its_ranks(monkeypatch, deletion):
    """The entry's other writes to the set, before and after the undone transaction, reach the index."""
    driver = tiny()
    driver.write(zadd("a", numbered(100)), "SET b string", zadd("c", numbered(60)))
    lower_limits(monkeypatch, elements=40)
    inside = [deletion, "COPY c d"]
    undone = Transaction((), encode_commands([parsed(f"0 {line}") for line in inside]))
    replies = apply(driver, parsed("0 ZADD a -1 before"), undone, parsed("0 ZADD a -2 after"))
    assert type(replies[1]) is Failure
    assert driver.read("ZRANK a m50") == 52
    check(driver)


@pytest.mark.parametrize("flush", ["0 FLUSHALL", "1 FLUSHDB", "1 DEL a", "1 SET a string"])
def test_the_index_follows_its_set_between_databases(flush):
    """MOVE, SWAPDB and RESTORE keep ranks right, and deleting a set that the entry has changed leaves no index."""
    driver = tiny()
    driver.write(zadd("a", numbered(100)))
    dump = driver.read("DUMP a")
    assert apply(driver, *map(parsed, ["0 ZREM a m3", "0 MOVE a 2", "0 SWAPDB 1 2", "1 ZRANK a m50"]))[-1] == 49
    check(driver)
    assert read(driver, "1 ZRANGE a 70 70") == [b"m71"]
    apply(driver, *map(parsed, [f"1 {zadd('a', numbered(20, 100))}", "1 ZRANK a m50", "1 ZREM a m7", flush]))
    assert not index_rows(driver)
    driver.write([b"RESTORE", b"b", b"0", dump])
    check(driver)
    assert driver.read("ZREVRANK b m50") == 49


def test_the_migration_takes_bounded_steps_without_any_write():
    """Empty batches index a version 1 set piece by piece, and a restart continues where the last one stopped."""
    driver = tiny(version=1)
    driver.write(zadd("a", numbered(600)), *(f"SET key{number} value" for number in range(300)))
    assert driver.machine.next_expiry_ms is None
    driver.version, revision = 2, driver.store.get(value_key(b"a"))
    growth = []
    while not growth or (driver.machine.next_expiry_ms is not None and len(growth) < 20):
        before = len(index_rows(driver))
        driver.groups()
        growth.append(len(index_rows(driver)) - before)
        driver.machine = KvMachine(driver.store, bucket_rows=4)
        assert [driver.read(f"ZRANK a m{number}") for number in (3, 300, 590)] == [3, 300, 590]
    assert 5 <= len(growth) < 20
    assert max(growth) < sum(growth) / 3
    assert driver.store.get(value_key(b"a")) == revision
    check(driver)


def test_a_restored_backup_continues_the_migration():
    """The rows of a backup that was taken midway hold the partial index and the cursor."""
    driver = tiny(version=1)
    driver.write(zadd("a", numbered(400)))
    driver.version = 2
    driver.groups()
    store = empty_store()
    store.write(dict(rows_of(driver.store)))
    begin_restored_state(store, driver.now_ms * 1000, b"configuration")
    restored = tiny(store=store)
    assert restored.machine.next_expiry_ms is not None
    for number in range(4):
        assert restored.write(f"ZREM a m{number}", "ZRANK a m300") == [1, 299 - number]
    assert store.get(RANKS_ROW) is None
    check(restored)


def test_a_renamed_set_does_not_escape_the_migration():
    """A set that moves to a key before the cursor is still indexed."""
    first, last = sorted(("a", "b"), key=lambda key: value_key(key.encode()))
    driver = tiny(version=1)
    driver.write(zadd(last, numbered(400)))
    driver.version = 2
    driver.write(f"RENAME {last} {first}")
    for _ in range(5):
        driver.groups()
    assert driver.store.get(RANKS_ROW) is None
    check(driver)


def test_members_with_a_long_common_prefix_make_narrow_nodes():
    """Long separators do not multiply into huge rows."""
    driver = tiny(32)
    driver.write(zadd("a", {f"{'x' * 20_000}{number:03}": 0 for number in range(400)}))
    check(driver, 32)
    assert max(len(driver.store.get(name)) for name in index_rows(driver)) < 4 * 20_100


@pytest.mark.long
def test_a_search_visits_few_rows():
    """At the real sizes, searches fit the limit of a read on the event loop, and a small set has no index."""
    driver = Driver()
    driver.write(zadd("small", numbered(128)))
    assert not index_rows(driver)
    driver.write(zadd("a", numbered(6000)), zadd("names", {f"{number:04}": 0 for number in range(6000)}))
    requests = {
        "ZRANK a m3000": 3000,
        "ZREVRANGE a 3000 3000": [b"m2999"],
        "ZCOUNT a 100 5000": 4901,
        "ZRANGEBYSCORE a 100 +inf LIMIT 3000 1": [b"m3100"],
        "ZLEXCOUNT names [0100 (5000": 4900,
        "ZREVRANGEBYLEX names + - LIMIT 3000 1": [b"2999"],
    }
    assert {request: driver.read(request) for request in requests} == requests


def test_a_read_counts_from_the_nearer_end_of_its_bucket(monkeypatch):
    driver, count_few, counted = Driver(), MeteredKeyspace.count_few, []
    driver.write("ZADD z " + " ".join(f"{1024 + number} m{number}" for number in range(640)))
    monkeypatch.setattr(MeteredKeyspace, "count_few", lambda *at: counted.append(count_few(*at)) or counted[-1])
    assert [driver.read(f"ZRANK z m{number}") for number in range(640)] == [*range(640)]
    assert max(counted[64:-64]) <= 32
