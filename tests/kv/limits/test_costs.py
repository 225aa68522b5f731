"""A command's cost is proportional to what it requests. Costs are measured in rows and bytes, never in time."""

import tracemalloc
from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.kv.apply.expiry import MAX_BYTES
from raftkv.kv.commands.table import parse_request
from raftkv.kv.limits import cost_limits
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import Failure, SetReply
from raftkv.kv.rows.encoding import SET
from raftkv.kv.rows.store import Ranges, Writes
from raftkv.kv.state import background_keyspace
from raftkv.kv.state.keyspace import MAX_INLINE_ELEMENTS, Changes
from raftkv.kv.state_machine import MAX_INLINE_STEPS, ApplyPhase
from raftkv.kv.versions import MACHINE_VERSION, v1_rules
from raftkv.kv.versions.rules import Rules
from raftkv.sim.env.store import ModelStore, ModelView
from tests.kv.driver import Driver, Request, arguments, batch, empty_store, group, lower_limits

MANY = 20_000


def made(changes: Changes, name: str, *more: str) -> None:
    """Give a new collection many elements."""
    for number in range(0, MANY, 10_000):
        parts = [each % at for at in range(number, number + 10_000) for each in more]
        parse_request([name.encode(), b"a", *map(str.encode, parts)]).apply(changes)  # type: ignore[attr-defined]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "parts", "text"),
    [
        ("zadd", ("%d", "m%d"), "zpopmin a"),
        ("zadd", ("%d", "m%d"), "zpopmax a"),
        ("zadd", ("%d", "m%d"), "zrange a 5 9"),
        ("rpush", ("e%d",), "lpop a 2"),
        ("rpush", ("e%d",), "rpop a 2"),
        ("sadd", ("m%d",), "spop a"),
        ("hset", ("f%d", "v%d"), "hrandfield a"),
        ("hset", ("f%d", "v%d"), "hscan a 0"),
    ],
)
def test_a_short_walk_copies_no_names_of_what_its_entry_has_put(name: str, parts: tuple[str, ...], text: str) -> None:
    """However much was put before it in the same entry, and whatever is put in between."""
    changes = Changes(empty_store(), 1, 0, 1)
    made(changes, name, *parts)
    command = parse_request(arguments(text))
    command.apply(changes)  # type: ignore[attr-defined]
    tracemalloc.start()
    try:
        for again in range(5):
            parse_request([name.encode(), b"a", *(part.encode() % -again for part in parts)]).apply(changes)  # type: ignore[attr-defined]
            command.apply(changes)  # type: ignore[attr-defined]
        _, most = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert most < 4 * MANY


LONG = 1 << 20


class Reads:
    """Counts the long values that are read of a model store, and not those that are written."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.count = 0
        get, scan = ModelView.get, ModelView.scan

        def counted_get(view: ModelView, key: bytes) -> bytes | None:
            return self._noted(get(view, key))

        def counted_scan(view: ModelView, start: bytes, end: bytes, **more: Any) -> Iterator[tuple[bytes, bytes]]:
            for name, row in scan(view, start, end, **more):
                self._noted(row)
                yield name, row

        patch.setattr(ModelView, "get", counted_get)
        patch.setattr(ModelView, "scan", counted_scan)

    def _noted(self, row: bytes | None) -> bytes | None:
        self.count += row is not None and len(row) >= LONG
        return row


LONG_STRING: list[Request] = [[b"set", b"k%d", bytes(LONG)]]

LONG_VALUES: list[tuple[list[Request], str]] = [
    (LONG_STRING, "del k%d"),
    (LONG_STRING, "unlink k%d"),
    (LONG_STRING, "set k%d x"),
    (LONG_STRING, "set k%d x ex 9"),
    ([[b"rpush", b"k%d", *[bytes(LONG)] * 3]], "del k%d"),
    ([[b"hset", b"k%d", b"a", bytes(LONG), b"b", bytes(LONG)]], "unlink k%d"),
    ([[b"hset", b"k%d", b"a", bytes(LONG), b"b", bytes(LONG)]], "hdel k%d a"),
    ([[b"hset", b"k%d", b"a", bytes(LONG)]], "hset k%d a x"),
    ([[b"hset", b"k%d", b"a", bytes(LONG)]], "set k%d x"),
    ([[b"xadd", b"k%d", b"1-1", b"f", bytes(LONG)]], "xdel k%d 1-1"),
    ([[b"rpush", b"k%d", bytes(LONG)]], "lpop k%d"),
]


@pytest.mark.parametrize(("before", "text"), LONG_VALUES)
def test_a_long_value_that_goes_is_read_once(monkeypatch: pytest.MonkeyPatch, before: list[Request], text: str) -> None:
    """To know what was there, and not again for what belongs to it."""
    driver = Driver(version=5)  # a long string is one row
    driver.write("sadd s 1", *[[part.replace(b"%d", b"") for part in arguments(request)] for request in before])
    with monkeypatch.context() as patch:
        reads = Reads(patch)
        driver.write(text.replace("%d", ""))
    assert reads.count == 1


@pytest.mark.parametrize(("before", "text"), LONG_VALUES)
@pytest.mark.long
def test_the_long_values_that_one_entry_reads_are_bounded(
    monkeypatch: pytest.MonkeyPatch, before: list[Request], text: str
) -> None:
    """A command that would go beyond is refused, and leaves what is there."""
    driver = Driver(version=1)
    driver.write("sadd s 1")
    for number in range(20):
        driver.write(*[[part.replace(b"%d", b"%d" % number) for part in arguments(request)] for request in before])
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 3 * (LONG >> 12))
    monkeypatch.setattr(cost_limits, "_LATE_STEPS", 3 * (LONG >> 12))
    with monkeypatch.context() as patch:
        reads = Reads(patch)
        replies = driver.write(*[text.replace("%d", str(number)) for number in range(20)])
    assert 6 <= reads.count <= 8
    refused = [number for number, reply in enumerate(replies) if isinstance(reply, Failure)]
    assert refused == list(range(refused[0], 20))
    assert reads.count - 1 <= refused[0] <= reads.count
    assert all(driver.read(f"exists k{number}") for number in refused)


@pytest.mark.long
def test_one_command_that_deletes_many_long_values_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """All of it is refused, so the outcome is clear."""
    driver = Driver(version=1)
    driver.write(*[[b"set", b"k%d" % number, bytes(LONG)] for number in range(20)])
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 3 * (LONG >> 12))
    monkeypatch.setattr(cost_limits, "_LATE_STEPS", 3 * (LONG >> 12))
    keys = " ".join(f"k{number}" for number in range(20))
    [reply] = driver.write(f"del {keys}")
    assert isinstance(reply, Failure)
    assert "read too much of long values" in reply.message
    assert driver.run(f"exists {keys}") == 20


@pytest.mark.long
def test_reading_many_long_values_leaves_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """As who visits many elements."""
    driver = Driver(version=5)  # a long string is one row
    driver.write(*[[b"set", b"k%d" % number, bytes(LONG)] for number in range(100)])
    reads = Reads(monkeypatch)
    sent = group(driver.session, driver.next, ["del " + " ".join(f"k{number}" for number in range(100))])
    turns = driver.machine.apply_in_slices(driver.machine.applied_index + 1, 1, batch([sent], driver.now_ms))
    assert next(turns) is ApplyPhase.COMPUTE
    assert reads.count <= MAX_INLINE_STEPS // (LONG >> 12) + 1


LONG_DUE: list[Request] = [
    *LONG_STRING,
    [b"rpush", b"k%d", *[bytes(LONG)] * 3],
    [b"hset", b"k%d", b"a", bytes(LONG)],
]


@pytest.mark.long
@pytest.mark.parametrize("request_", LONG_DUE)
def test_many_long_values_that_are_due_go_in_steps(monkeypatch: pytest.MonkeyPatch, request_: Request) -> None:
    """Each entry reads a bounded number of bytes to delete them, and the next goes on."""
    driver = Driver(version=5)  # a long string is one row
    for number in range(20):
        driver.write([part.replace(b"%d", b"%d" % number) for part in arguments(request_)], f"pexpire k{number} 100")
    driver.now_ms += 101
    reads = Reads(monkeypatch)
    counts = []
    while (due_ms := driver.machine.next_expiry_ms) is not None and due_ms <= driver.now_ms:
        reads.count = 0
        driver.groups()
        counts.append(reads.count)
    assert sum(counts) == 20
    assert max(counts) <= MAX_BYTES // LONG + 1
    assert driver.read("dbsize") == 0
    assert not list(driver.store.scan(b"e", b"f"))


def test_long_fields_that_are_due_are_not_read() -> None:
    """That they are there is known."""
    driver = Driver()
    driver.write(*[[b"hset", b"h", b"%d" % number, bytes(LONG)] for number in range(20)], "hset h stays 1")
    driver.write("hpexpire h 100 fields 20 " + " ".join(map(str, range(20))))
    driver.now_ms += 101
    with pytest.MonkeyPatch.context() as patch:
        reads = Reads(patch)
        driver.groups()
    assert (driver.read("hkeys h"), reads.count) == ([b"stays"], 0)


@pytest.mark.long
@pytest.mark.parametrize(
    "text", ["exists %s", "touch %s", "raftkv.revisions %s", "httl h fields 20 %s", "hpexpiretime h fields 20 %s"]
)
def test_a_read_that_looks_at_many_long_values_is_for_another_thread(
    monkeypatch: pytest.MonkeyPatch, text: str
) -> None:
    """Also if it answers only numbers."""
    driver = Driver(version=5)  # a long string is one row
    names = [b"%d" % number for number in range(20)]
    driver.write(
        *[[b"set", name, bytes(LONG)] for name in names], *[[b"hset", b"h", name, bytes(LONG)] for name in names]
    )
    reads = Reads(monkeypatch)
    with pytest.raises(TooSlowForLoop):
        driver.read(text % b" ".join(names).decode())
    assert reads.count <= MAX_INLINE_ELEMENTS // (LONG >> 12) + 1


@pytest.mark.parametrize("text", ["smismember s", "zmscore z", "hmget h", "mget", "exists", "raftkv.revisions"])
def test_a_read_of_many_names_is_for_another_thread(text: str) -> None:
    """Each costs as much as an element that is visited."""
    driver = large(5)
    names = [b"%d" % number for number in range(MAX_INLINE_ELEMENTS + 1)]
    with pytest.raises(TooSlowForLoop):
        driver.read([*arguments(text), *names])
    driver.read([*arguments(text), *names[:9]])


@pytest.mark.parametrize(
    "text", ["bitcount a", "bitcount a 5 9", "bitpos a 1", "getbit a 5", "getrange a 5 9", "strlen a", "exists a"]
)
def test_a_long_string_is_read_once(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Whatever is asked of it."""
    driver = Driver(version=5)  # a long string is one row
    driver.write([b"set", b"a", bytes(LONG)])
    reads = Reads(monkeypatch)
    driver.read(text)
    assert reads.count == 1


@pytest.mark.parametrize(
    "text", ["sinter" + " s" * 50, "sunion" + " s" * 50, "zunion 50" + " z" * 50, "zinter 50" + " z" * 50]
)
@pytest.mark.long
def test_a_long_read_ends(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Also one that names a large set again and again: others wait for its thread."""
    monkeypatch.setattr(background_keyspace, "MAX_BACKGROUND_READ_STEPS", 20_000)
    driver = large(3000)
    assert driver.run(text).message.startswith("the read exceeds the work limit of ")
    assert isinstance(driver.run("sinter s t"), SetReply)


class Visits:
    """Counts the rows that are gone through in a model store."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.count = 0
        scan = ModelView.scan

        def counted(view: ModelView, start: bytes, end: bytes, **more: Any) -> Iterator[tuple[bytes, bytes]]:
            for row in scan(view, start, end, **more):
                self.count += 1
                yield row

        patch.setattr(ModelView, "scan", counted)


def large(count: int, version: int = MACHINE_VERSION) -> Driver:
    """A state with a large value of each type, and another one."""
    driver = Driver(version=version)
    numbers = [b"%d" % number for number in range(count)]
    driver.write(
        [b"rpush", b"l", *numbers],
        [b"sadd", b"s", *numbers],
        [b"sadd", b"t", *numbers],
        [b"hset", b"h", *(part for number in numbers for part in (number, b"v"))],
        [b"zadd", b"z", *(part for number in numbers for part in (number, number))],
        *[f"xadd x {number}-1 f v" for number in range(1, count + 1)],
    )
    return driver


ZSET_CHANGES = (
    "zremrangebyscore z %d (%d|zremrangebyrank z 0 299|zpopmin z 300|zunionstore a%d 1 t|zrangestore a%d z 0 299"
)


@pytest.mark.parametrize("text", ZSET_CHANGES.split("|"))
@pytest.mark.long
def test_the_rows_that_one_entry_writes_are_bounded(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """They are written in the event loop, all at once; and a member of a sorted set is two."""
    driver = large(3000, version=1)
    driver.write("zrangestore t z 0 299")
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 2000)
    written: list[int] = []
    write = ModelStore.write

    def counted(store: ModelStore, writes: Writes, clear: Ranges = ()) -> None:
        written.append(len(writes))
        write(store, writes, clear)

    monkeypatch.setattr(ModelStore, "write", counted)
    replies = driver.write(
        *[text.replace("%d", str(number), 1).replace("%d", str(number + 300)) for number in range(0, 3000, 300)]
    )
    assert sum(isinstance(reply, Failure) for reply in replies) == 7
    assert written[0] < 2000


@pytest.mark.long
@pytest.mark.parametrize(
    "text", ["spop s 990|sunionstore a s", "zremrangebyscore z 5 994|zrangestore a z 5 (999 byscore limit 0 1"]
)
def test_skipping_rows_deleted_by_the_same_entry_is_charged(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """A command that goes again and again through what is left of a large collection is refused in the end, however little it finds."""
    driver = large(1000, version=1)
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 10_000)
    visits = Visits(monkeypatch)
    first, again = text.split("|")
    replies = driver.write(first, *[again] * 300)
    assert isinstance(replies[-1], Failure)
    assert "would visit too many elements" in replies[-1].message
    assert visits.count < 100_000


class Compared(bytes):
    """A row whose comparisons are counted."""

    times = 0

    def __eq__(self, other: object) -> bool:
        Compared.times += 1
        return super().__eq__(other)

    __hash__ = bytes.__hash__


def test_to_undo_many_deletions_takes_no_longer_than_these() -> None:
    """Each range of elements that was to go away is found at once among all others."""
    changes = Changes(empty_store(), 1, 0, 1)
    collection = changes.open(b"a", SET)
    for number in range(1000):
        changes.drop_range(collection, Compared(b"%04d" % number), Compared(b"%04d" % (number + 1)))
    assert len(changes.ranges) == 1000
    changes.rollback()
    assert changes.ranges == ()
    assert Compared.times < 10_000


TOO_MUCH = (
    "copy l a|copy s a|copy h a|copy z a|copy x a|sort l|sort s store a|sinterstore a s t|sunionstore a s t|sdiffstore a s t|"
    "zunionstore a 1 z|zinterstore a 2 z s|zdiffstore a 2 z none|zrangestore a z 0 -1|zremrangebyrank z 250 360|zpopmin z 200|"
    "xtrim x maxlen 250|lrem l 0 none|rpop l 200|spop s 499|zpopmax z 120"
)


@pytest.mark.parametrize("text", TOO_MUCH.split("|"))
def test_a_command_that_would_visit_too_much_is_refused_early(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Where it is known how much it will be."""
    monkeypatch.setattr(Rules, "packs_small_collections", False)
    driver = large(500)
    lower_limits(monkeypatch, elements=100)
    lower_limits(monkeypatch, list_steps=100)
    visits = Visits(monkeypatch)
    [reply] = driver.write(text)
    assert isinstance(reply, Failure)
    assert "would visit" in reply.message
    assert visits.count < 5


LONG_READS = (
    "hgetall h|hvals h|lrange l 0 -1|smembers s|sunion s t|zrange z 0 -1|zrange z 2500 4600|zunion 1 z|sort_ro l"
)


@pytest.mark.parametrize("text", LONG_READS.split("|"))
@pytest.mark.long
def test_a_long_read_is_for_another_thread_before_it_begins(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """So the event loop is not kept by what another thread does again."""
    driver = large(5000)
    visits = Visits(monkeypatch)
    with pytest.raises(TooSlowForLoop):
        driver.read(text)
    assert visits.count == 0
