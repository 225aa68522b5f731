"""A value that does not fit its type is never left out of a read in silence, and never destroyed by a pop."""

import asyncio
import copy
import queue
from contextlib import suppress
from dataclasses import dataclass
from operator import methodcaller as call

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, Undecodable, aio
from raftkv.objects import dictionary, sequences
from tests.objects.conftest import DEADLINE_SECONDS

BAD = b'"many"'


@pytest.fixture(params=["node", "client"])
def where(request, node):
    node.client.flushall()
    with raftkv.connect(node.url, timeout=DEADLINE_SECONDS) as client:
        yield node if request.param == "node" else client


@pytest.fixture
def stock(where):
    ReplicatedDict(where, "stock").update({"tea": 3, ("jam", 1): "many"})
    return ReplicatedDict(where, "stock", int)


def lists(node, name="jobs"):
    return node.client.lrange(name, 0, -1), node.client.lrange(f"{name}:undecodable", 0, -1)


def test_every_read_raises_and_names_the_key(stock):
    key = ("jam", 1)
    for read in (
        call("copy"),
        call("get", key),
        call("get_many", ["tea", key]),
        call("modify", key, abs),
        call("compare_and_set", key, 1, 2),
        call("setdefault", key, 1),
        call("pop", key),
        lambda stock: list(stock.items()),
        lambda stock: list(stock.values()),
        lambda stock: list(stock.scan()),
        lambda stock: stock | {},
    ):
        with pytest.raises(Undecodable, match="'jam'") as raised:
            read(stock)
        error = copy.copy(raised.value)
        assert (error.key, error.stored) == (key, BAD)
    assert stock.undecodable() == {key: BAD}


def test_a_bulk_read_skips_only_on_request(stock, node):
    good = {"tea": 3}
    assert stock.copy(skip_undecodable=True) == dict(stock.scan(skip_undecodable=True)) == good
    assert stock.items(skip_undecodable=True) == good.items()
    assert dict(stock.items(skip_undecodable=True)) == good

    async def main():
        stock = aio.ReplicatedDict(node, "stock", int)
        for read in (stock.copy, stock.items, stock.values, lambda: anext(stock.scan())):
            with pytest.raises(Undecodable, match="'jam'"):
                await read()
        assert await stock.items(skip_undecodable=True) == [one async for one in stock.scan(skip_undecodable=True)]
        assert await stock.copy(skip_undecodable=True) == good

    asyncio.run(main())


def test_a_field_that_is_no_key_is_not_left_out_either(where, node):
    node.client.hset("items", mapping={b"\xfe": b"1", b"a": b"2"})
    items = ReplicatedDict(where, "items")
    for read in (items.copy, lambda: list(items.values())):
        with pytest.raises(Undecodable):
            read()
    del items["a"]
    with pytest.raises(Undecodable):
        items.popitem()
    assert (len(items), ReplicatedDict(where, "items:undecodable")) == (0, {b"\xfe": 1})


def test_printing_comparing_and_searching_never_raise(stock, where, node):
    node.client.rpush("row", BAD, b"3")
    node.client.sadd("tags", b"not JSON", b"3")
    row, tags, items = ReplicatedList(where, "row", int), ReplicatedSet(where, "tags"), stock.items()
    with pytest.raises(Undecodable):
        list(items)
    for one in (stock, items, stock.values(), row, tags):
        assert "3" in repr(one)
        assert "<undecodable b'" in repr(one)
        assert len(one) == 2
    assert all([3 in stock.values(), ("tea", 3) in items, 3 in row, stock == stock.within(9), row == row.within(9)])
    assert not any([4 in row, stock == {"tea": 3, ("jam", 1): BAD}, items == {"tea": 3}.items(), tags == {3}])


def test_a_pop_leaves_an_item_that_does_not_fit(where, node):
    node.client.hset("items", "a", b"not JSON")
    with pytest.raises(Undecodable):
        ReplicatedDict(where, "items").pop("a", None)
    assert node.client.hgetall("items") == {b"a": b"not JSON"}


def test_popitem_moves_it_aside_and_overwrites_no_earlier_one(where):
    for value in ("many", "few", "few"):
        ReplicatedDict(where, "stock")["jam"] = value
        with pytest.raises(Undecodable, match="stock:undecodable"):
            ReplicatedDict(where, "stock", int).popitem()
    assert ReplicatedDict(where, "stock") == {}
    assert ReplicatedDict(where, "stock:undecodable") == {"jam": "many", ("jam", 2): "few"}


@pytest.mark.parametrize("in_transaction", [False, True])
def test_popitem_moves_the_expiry_with_the_item(where, node, in_transaction):
    def take(stock):
        with pytest.raises(Undecodable):
            stock.popitem()

    stock, aside = ReplicatedDict(where, "stock", int), ReplicatedDict(where, "stock:undecodable")
    for ttl in (600, None):
        ReplicatedDict(where, "stock").set("jam", "many", ttl=ttl)
        node.client.transact(lambda t: take(stock.using(t) if in_transaction else stock))
    assert aside == {"jam": "many", ("jam", 2): "many"}
    assert (0 < aside.ttl("jam") <= 600, aside.ttl(("jam", 2))) == (True, None)


@pytest.mark.parametrize(("rival_type", "left"), [(str, {}), (int, {"jam": "many"})])
def test_an_overtaken_popitem_discards_only_its_own_copy(where, monkeypatch, rival_type, left):
    class Overtaken(dictionary.DictAside):
        async def pop(self, remove):
            monkeypatch.undo()
            assert [*aside.values()] == ["many"]
            with suppress(Undecodable):
                ReplicatedDict(where, "stock", rival_type).popitem()
            return await super().pop(remove)

    ReplicatedDict(where, "stock")["jam"], aside = "many", ReplicatedDict(where, "stock:undecodable")
    monkeypatch.setattr(dictionary, "DictAside", Overtaken)
    with pytest.raises(KeyError):
        ReplicatedDict(where, "stock", int).popitem()
    assert aside == left


@pytest.mark.parametrize(
    ("kind", "take"),
    [
        (ReplicatedList, call("pop")),
        (ReplicatedList, call("pop", 1)),
        (ReplicatedList, call("popleft")),
        (ReplicatedQueue, call("get")),
        (ReplicatedQueue, call("get", True)),
    ],
)
@pytest.mark.parametrize("values", [int, None])
def test_a_list_or_queue_moves_it_aside(where, node, kind, take, values):
    node.client.rpush("jobs", b"bad", b"bad")
    with pytest.raises(Undecodable, match="jobs:undecodable") as raised:
        take(kind(where, "jobs", values))
    assert (raised.value.stored, lists(node)) == (b"bad", ([b"bad"], [b"bad"]))


def test_sets_and_asyncio_objects_move_it_aside(where, node):
    node.client.sadd("jobs", b"bad")
    with pytest.raises(Undecodable):
        ReplicatedSet(where, "jobs").pop()
    node.client.rpush("jobs", BAD)
    with pytest.raises(Undecodable):
        asyncio.run(aio.ReplicatedQueue(node, "jobs", int).get())
    assert lists(node) == ([], [b"bad", BAD])


def test_the_value_is_stored_at_every_moment_at_which_its_consumer_could_crash(where, node):
    copies = []

    @dataclass
    class Job:
        def __post_init__(self):
            copies.append(sum(map(len, lists(node))))
            raise ValueError("from a newer release")

    node.client.rpush("jobs", b"{}")
    with pytest.raises(Undecodable):
        ReplicatedQueue(where, "jobs", Job).get()
    assert min(copies) == 1


def test_no_copy_stays_if_another_consumer_takes_the_value(where, node, monkeypatch):
    class Overtaken(sequences.ListAside):
        async def pop(self, remove):
            assert node.client.lpop("jobs") == BAD
            return await super().pop(remove)

    monkeypatch.setattr(sequences, "ListAside", Overtaken)
    node.client.rpush("jobs", BAD, b"1")
    assert ReplicatedQueue(where, "jobs", int).get() == 1
    assert lists(node) == ([], [])


@pytest.mark.parametrize("values", [int, None])
def test_a_value_that_cannot_move_stays_in_its_place(where, node, values):
    node.client.set("jobs:undecodable", "taken")
    node.client.rpush("jobs", b"bad", b"1")
    with pytest.raises(Undecodable, match="WRONGTYPE"):
        ReplicatedQueue(where, "jobs", values).get()
    assert node.client.lrange("jobs", 0, -1) == [b"bad", b"1"]


def test_in_a_transaction_the_move_commits_with_it(stock, where, node):
    jobs = ReplicatedQueue(where, "jobs", int)
    node.client.rpush("jobs", BAD)
    del stock["tea"]
    with pytest.raises(Undecodable):
        node.client.transact(lambda t: jobs.using(t).get())
    assert lists(node) == ([BAD], [])

    def drain(t):
        for take in (jobs.using(t).get, lambda: stock.using(t).pop(("jam", 1)), stock.using(t).popitem):
            with pytest.raises(Undecodable):
                take()
        with pytest.raises(queue.Empty):
            jobs.using(t).get()

    node.client.transact(drain)
    assert lists(node) == ([], [BAD])
    assert (stock, ReplicatedDict(where, "stock:undecodable")) == ({}, {("jam", 1): "many"})
