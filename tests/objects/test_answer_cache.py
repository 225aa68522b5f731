"""No local read depends on the cache of an embedded node. These tests drive one state machine, without threads."""

import sys
import tracemalloc
from contextlib import contextmanager, nullcontext, suppress
from decimal import Decimal
from enum import IntEnum, StrEnum
from typing import Annotated, Literal

import msgspec
import pytest

from raftkv import ReplicatedDict, Unavailable, Undecodable
from raftkv.kv.apply.expiry import MAX_PER_BATCH
from raftkv.kv.reads import answer_cache
from raftkv.objects.dict_keys import sought_field, to_field
from raftkv.objects.values.json_values import JsonValues
from raftkv.server.clients import local_reads
from tests.kv.driver import Driver
from tests.kv.shards import machines
from tests.objects.driven_node import UNPACKED, DrivenNode


@contextmanager
def at_each_line(action):
    """Call `action` before each line of the block's calls, as another thread or a signal handler might."""

    def trace(frame, event, argument):
        action()
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(previous)


ENTRIES = {
    "field": ["HSET d a 5 new 6", "HDEL d b"],
    "other keys": [
        [b"HSET", b"d", to_field(-3), b"7", to_field((1, "a")), b"8", to_field(10**30), b"9", b"\xfe", b"1"]
    ],
    "deletion": ["DEL d"],
    "replacement": ["RENAME other d"],
    "away and back": ["RENAME d away", "HINCRBY away a 1", "RENAME away d"],
    "unpacking": ["HDEL d b", f"HSET d {UNPACKED}"],
    "flush": ["FLUSHALL"],
    "swap": ["SWAPDB 0 1"],
    "field TTL": ["HPEXPIRE d 5 FIELDS 1 a"],
    "key TTL": ["PEXPIRE d 5"],
}


@pytest.mark.parametrize("layout", ["", UNPACKED], ids=["packed", "rows"])
@pytest.mark.parametrize("entry", ENTRIES)
def test_an_entry_drops_what_it_changes(entry, layout):
    """Missing items are cached too."""
    node = DrivenNode(f"HSET d a 1 b 2 {layout}", f"HSET other a 3 new 4 {layout}")
    keys = ["a", "b", "new", -3, (1, "a"), 10**30]
    node.compare(keys)
    node.write(*ENTRIES[entry])
    node.compare(keys)
    node.driver.pass_ms(10)
    node.compare(keys)
    node.write("HSET d a 9")
    node.compare(keys)


@pytest.mark.parametrize(
    ("fill", "read", "edit"),
    [
        ("SETBIT k 900000 1", "GETBIT k 7", "SETBIT k 7 1"),
        ("SETBIT k 900000 1", "GETRANGE k 0 3", "SETRANGE k 1 x"),
        ("SET k 1", "EXISTS k", "MOVE k 1"),
        ("RPUSH k a b", "LINDEX k 0", "LSET k 0 c"),
        ("SADD k a {many}", "SISMEMBER k a", "SMOVE k other a"),
        ("SADD k a {many}", "SISMEMBER k b", "SADD k b"),
        ("ZADD k {many}", "ZRANK k 1", "ZINCRBY k 50 1"),
        ("XADD k 1-1 f v", "XLEN k", "XDEL k 1-1"),
    ],
)
def test_an_edit_drops_the_answers_about_any_type(fill, read, edit):
    """Also one that leaves the size of the value as it is."""
    node = DrivenNode(fill.format(many=" ".join(map(str, range(300)))))
    request = tuple(read.encode().split())
    before = node.state.read(request)
    assert before == node.driver.read(read)
    node.write(edit)
    assert before != node.state.read(request) == node.driver.read(read)


def test_an_entry_keeps_the_other_items():
    """They are read without the store, even if they have a TTL."""
    node = DrivenNode(f"HSET d a 1 b 2 c [3] {UNPACKED}", "HEXPIRE d 100 FIELDS 1 b")
    assert [*map(node.items.get, "abcd")] == [1, 2, [3], None]
    node.write("HSET d a 5", "HSET other b 6")
    node.driver.store.get = None
    node.items["c"].append("to a copy")
    assert [*map(ReplicatedDict(node, "d").get, "bcd")] == [2, [3], None]


def test_keys_that_were_read_twice_are_kept():
    """Until a write to their dict, which does not affect an earlier view."""
    node = DrivenNode(f"HSET d a 1 {UNPACKED}")
    assert node.items.keys() == node.items.keys()
    node.write("HSET other b 2")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_reads, "_open_hash", None)
        keys = node.items.keys()
    node.write("HSET d b 2")
    assert ({*keys}, "b" in keys, "b" in {*iter(node.items)}) == ({"a", "long"}, False, True)


def test_too_many_keys_are_not_kept(monkeypatch):
    monkeypatch.setattr(answer_cache, "MAX_FIELDS_BYTES", 100)
    node = DrivenNode("HSET d a 1 b 2")
    first, second, third = [node.state.read_hash(b"d", with_values=False)[0] for _ in range(3)]
    assert first == second == third
    assert third is not node.state.read_hash(b"d", with_values=False)[0]


def test_items_expire_before_they_are_deleted():
    """More expire at once than one entry deletes."""
    keys = [f"{number:03}" for number in range(MAX_PER_BATCH + 50)]
    node = DrivenNode(f"HSET d {' 1 '.join(keys)} 1 {UNPACKED}", f"HPEXPIRE d 5 FIELDS {len(keys)} {' '.join(keys)}")
    assert all(map(node.items.get, keys))
    node.driver.pass_ms(10)
    assert node.driver.machine.has_overdue
    assert not any(map(node.items.get, keys))


def test_a_split_drops_the_items_that_move():
    """Sharding refuses embedded nodes, so no cluster can show this."""
    node = DrivenNode(f"HSET d a 1 {UNPACKED}", driver=machines.enabled())
    assert node.items["a"] == 1
    machines.split(node.driver)
    for read in (lambda: node.items["a"], node.items.copy):
        with pytest.raises(Unavailable):
            read()


@pytest.mark.parametrize("lost", ["ready_to_serve", "leader"])
def test_a_state_that_may_not_be_read_has_no_cache(lost):
    """Without a leader, no entry would drop what expires."""
    node = DrivenNode("HSET d a 1", "EXPIRE d 100")
    assert node.items["a"] == 1
    setattr(node.replica, lost, None)
    node.state.replica_changed()
    with pytest.raises(Unavailable):
        node.items["a"]


def test_a_new_state_machine_gets_an_empty_cache():
    """It follows a snapshot, or a reopened store."""
    node = DrivenNode("HSET d a 1")
    node.compare("a")
    node.driver = Driver()
    node.replica.machine = node.driver.machine
    node.state.replica_changed()
    node.compare("a")
    node.driver.write("HSET d a 2")
    node.compare("a")


def test_a_stopping_node_has_no_cache():
    """Its shutdown may take a while."""
    node = DrivenNode("HSET d a 1")
    assert node.items["a"] == 1
    node.state.end()
    with pytest.raises(Unavailable):
        node.items["a"]


INTERRUPTIONS = {
    "write": lambda node: node.write("HSET d a 2"),
    "swap": lambda node: node.write("SWAPDB 0 1"),
    "clear": lambda node: node.state.clear_cache(),
}


@pytest.mark.long
@pytest.mark.parametrize("interruption", INTERRUPTIONS)
def test_a_read_may_be_interrupted_at_any_line(interruption):
    """It leaves no cell that is outdated, or that later entries would miss."""

    def is_interrupted(line):
        node, lines = DrivenNode(f"HSET d a 1 {UNPACKED}"), iter(range(1_000))
        with at_each_line(lambda: next(lines) == line and INTERRUPTIONS[interruption](node)):
            node.items.get("a")
        node.compare("a")
        node.write("HSET d a 3")
        node.compare("a")
        return next(lines) > line

    assert not all(map(is_interrupted, range(1_000)))


@pytest.mark.parametrize("interruption", INTERRUPTIONS)
def test_the_copying_of_a_value_may_be_interrupted_at_any_line(interruption):
    """It leaves no copy that is outdated, or that later entries would miss."""

    def is_interrupted(line):
        node, lines = DrivenNode(f"HSET d a 1 {UNPACKED}"), iter(range(1_000))
        assert node.items["a"] == 1
        with at_each_line(lambda: next(lines) == line and INTERRUPTIONS[interruption](node)), suppress(KeyError):
            node.items["a"]
        node.compare("a")
        node.write("HSET d a 3")
        node.compare("a")
        return next(lines) > line

    assert not all(map(is_interrupted, range(1_000)))


def test_an_entry_may_interrupt_the_clearing_of_the_cache_at_any_line():
    """The copy of a value outlasts its cell there."""

    def is_interrupted(line):
        node, lines, seen = DrivenNode(f"HSET d a 1 {UNPACKED}"), iter(range(1_000)), []
        node.compare("a")
        with at_each_line(lambda: next(lines) == line and node.write("HSET d a 2") and seen.append(node.items["a"])):
            node.state.clear_cache()
        assert 1 not in seen
        return seen

    assert not all(map(is_interrupted, range(1_000)))


def test_a_repeated_read_needs_no_cell():
    """Views and new dicts of the same value type share the copies."""
    node = DrivenNode("HSET d a 1")
    assert [node.items["a"], node.items["a"]] == [1, 1]
    node.items._cells["a"].value = node.items._cells["a"].answer = None
    assert [node.items["a"], node.items.within(1)["a"], ReplicatedDict(node, "d")["a"]] == [1, 1, 1]


@pytest.mark.long
def test_an_entry_may_be_interrupted_at_any_line():
    """Once a read has seen any part of it, no cached item is older."""
    node, seen = DrivenNode(f"HSET d a 1 b 1 {UNPACKED}"), []

    def read():
        for reader in (lambda: node.items.copy()["a"], lambda: node.items["a"], lambda: node.items["b"]):
            try:
                seen.append(reader())
            except Unavailable:
                continue

    with at_each_line(read):
        node.write("HSET d a 2 b 2")
    assert (seen, set(seen)) == (sorted(seen), {1, 2})


def test_keys_are_equal_only_if_their_fields_are():
    """Whatever Python's equality says."""
    node = DrivenNode([b"HSET", b"d", to_field(1), b"1", b"a", b"2", b"\xff01", b"3", to_field((1,)), b"4"])
    keys = [1, "a", (1,), True, 1.0, Decimal(1), 1 + 0j, (Decimal(1),), "1", b"a", to_field((1,)), "\udcff1", []]
    for key in [*keys, IntEnum("Number", "one").one, StrEnum("Letter", "a").a] * 2:
        field = sought_field(key)
        stored = field and node.driver.read([b"HGET", b"d", field])
        assert (node.items.get(key), key in node.items) == (stored and int(stored), stored is not None)
        with pytest.raises(KeyError) if stored is None else nullcontext():
            assert node.items[key] == int(stored)


def test_each_value_type_decodes_for_itself():
    """Dicts of one name share their cells."""
    values = [b"1", b"1.0", b"1e2", b"9" * 30, b"true", b"null", b'"1"', b" [1]", b'!{"$set":[1]}', b"", b'"\xff"']
    kinds = [
        None,
        int,
        float,
        bool,
        str,
        int | None,
        float | int,
        Decimal,
        Literal[2],
        Annotated[int, msgspec.Meta(gt=1)],
    ]
    node = DrivenNode(*([b"HSET", b"d", to_field(key), value] for key, value in enumerate(values)))

    def outcome(read, argument):
        try:
            return repr(read(argument))
        except Undecodable:
            return "undecodable"

    for kind in kinds:
        items, json = ReplicatedDict(node, "d", kind), JsonValues(kind)
        for key, value in [*enumerate(values)] * 3:
            assert outcome(items.__getitem__, key) == outcome(items.get, key) == outcome(json.peek, value)


def test_subscripts_use_the_get_of_a_subclass():
    """Also for a cached item."""

    class Doubled(ReplicatedDict):
        def get(self, key, default=None):
            return 2 * super().get(key, default)

    items = Doubled(DrivenNode("HSET d a 1"), "d")
    assert [items["a"], items["a"]] == [2, 2]


@pytest.mark.long
@pytest.mark.parametrize(
    ("names", "value"), [(1, "1"), (500, "1"), (9, '"' + "x" * 500 + '\\ud83d\\ude00"')], ids=range(3)
)
def test_all_dicts_share_one_bound(monkeypatch, names, value):
    """It holds for Python's real allocations. One emoji makes a string four times as large as its data."""
    monkeypatch.setattr(answer_cache, "MAX_BYTES", 200_000)
    node = DrivenNode(*(f"HSET d{number % names} k{number} {value}" for number in range(1_500)), driver=Driver())
    dicts = [ReplicatedDict(node, f"d{number}") for number in range(names)]
    tracemalloc.start()
    try:
        for number in range(1_500):
            assert dicts[number % names][f"k{number}"]
            assert node.state.read((b"HEXISTS", b"d0", b"%d" % number)) == 0
        assert 50_000 < tracemalloc.get_traced_memory()[1] < 220_000 + 100 * names  # each dict has an emptied table
    finally:
        tracemalloc.stop()


def test_a_loop_shows_one_moment_although_entries_follow(monkeypatch):
    """Some of its rows are in the write-back cache, and some below."""
    node, in_pages = DrivenNode(f"HSET d a 1 b 1 gone 1 {UNPACKED}"), local_reads._in_pages
    node.driver.store.flush()
    node.write("HSET d b 2 c 2", "HDEL d gone long")

    def after_a_write(rows):
        node.write("HSET d a 3 b 3 gone 3 new 3", "HDEL d c")
        yield from in_pages(rows)

    monkeypatch.setattr(local_reads, "_in_pages", after_a_write)
    assert dict(node.items.items()) == {"a": 1, "b": 2, "c": 2}


def test_views_span_pages(monkeypatch):
    """Before and after their first loop, and with an item of another type on one page."""
    monkeypatch.setattr(local_reads, "_PAGE_ITEMS", 2)
    node = DrivenNode(f"HSET d a [1] b [2] c [3] {UNPACKED}", [b"HSET", b"d", to_field(4), b"[4]", b"\xfe", b"[5]"])
    typed, expected = ReplicatedDict(node, "d", list[int]), {"a": [1], "b": [2], "c": [3], 4: [4]}
    keys, items, values = typed.keys(), typed.items(skip_undecodable=True), typed.values()
    for _ in range(2):
        assert all(key in keys and (key, value) in items for key, value in expected.items())
        assert (len(items), dict(items), set(keys)) == (4, expected, {*expected, "long"})
        assert typed.copy(skip_undecodable=True) == expected
        with pytest.raises(Undecodable):
            list(values)
    node.write([b"HDEL", b"d", b"\xfe"])
    assert list(zip(node.items, node.items.values(), strict=True)) == list(node.items.items())


def test_items_do_not_hold_the_data_twice(monkeypatch):
    """Each page of stored data is released when it has been decoded."""
    monkeypatch.setattr(local_reads, "_PAGE_BYTES", 20_000)
    node, scan = DrivenNode(*(f'HSET d {number} "{"x" * 10_000}"' for number in range(50))), local_reads.lasting_scan
    # Unlike RocksDB, the model store would return objects that it holds anyway.
    monkeypatch.setattr(local_reads, "lasting_scan", lambda *at: ((row, data + b" ") for row, data in scan(*at)))
    tracemalloc.start()
    try:
        assert sum(len(value) for _, value in node.items.items()) == 500_000
        assert tracemalloc.get_traced_memory()[1] < 650_000
    finally:
        tracemalloc.stop()
