"""Views, loops and copies of the replicated collections follow Python's protocols, at any size."""

import asyncio
import copy

import pytest

import raftkv
from raftkv import ReplicatedDict, aio
from raftkv.objects import dict_scan, dictionary

ITEMS = {f"key:{number}": [number] for number in range(600)}


@pytest.fixture
def filled(node, request):
    items = ReplicatedDict(node, request.node.name).within(30)
    items.update(ITEMS)
    return items


def test_a_scan_reads_pages_as_it_needs_them(node, filled, monkeypatch):
    """An item that stays appears once, whatever the loop writes."""
    cursors = []
    monkeypatch.setattr(dict_scan, "PAGE_ITEMS", 50)
    monkeypatch.setattr(dictionary, "read_page", lambda *at: cursors.append(at[1]) or dict_scan.read_page(*at))
    assert (next(filled.scan())[0] in ITEMS, cursors) == (True, [0])

    async def scanned():
        return [item async for item in aio.ReplicatedDict(node, filled.name).scan()]

    assert sorted(asyncio.run(scanned())) == sorted(ITEMS.items())
    seen = []
    for key, _ in filled.scan():
        seen.append(key)
        if len(seen) == 70:
            filled.update(dict.fromkeys(range(600)))
    assert sorted(key for key in seen if key in ITEMS) == sorted(ITEMS)


def test_a_view_gets_the_timeout_once_for_each_page(node, filled, monkeypatch):
    """So a dict that has grown can still be iterated."""
    filled = ReplicatedDict(node.client, filled.name).within(30)
    timeouts, within = [], ReplicatedDict.within
    monkeypatch.setattr(dict_scan, "PAGE_ITEMS", 50)
    monkeypatch.setattr(ReplicatedDict, "within", lambda items, limit: timeouts.append(limit) or within(items, limit))
    assert (len(filled.keys()), timeouts) == (600, [13 * 30])
    assert len(within(filled, 86_400).items()) == 600


def test_views_correspond_and_outlast_later_writes(filled):
    """A program can compare the keys before and after its change."""
    keys, values, items = filled.keys(), filled.values(), filled.items()
    assert list(zip(keys, values, strict=True)) == list(items) == list(filled.copy().items())
    filled["new"] = 1
    assert filled.keys() - keys == {"new"}
    filled.clear()
    assert (dict(items), len(values), keys, [7] in values) == (ITEMS, 600, ITEMS.keys(), True)
    assert list(reversed(keys)) == list(keys)[::-1]


@pytest.mark.long
def test_a_loop_does_not_visit_the_keys_that_it_adds(node, filled):
    """Otherwise a loop that renames keys would rename some twice."""
    added, seen = {f"new:{key}": 0 for key in ITEMS}, []
    for key in filled:
        seen.append(key)
        if len(seen) == 70:
            filled.within(30).update(added)
    assert sorted(seen) == sorted(ITEMS)

    async def main():
        items, count = aio.ReplicatedDict(node, filled.name), 0
        async for _ in items:
            count += 1
            if count == 70:
                await items.clear()
        return count

    assert asyncio.run(main()) == 1200


def test_a_view_keeps_its_objects(filled):
    """They can be changed in one loop and stored in another."""
    items = filled.items()
    for _, value in items:
        value.append(0)
    assert ("key:7", [7, 0]) in items
    filled.update(items)
    assert filled["key:7"] == [7, 0]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy])
@pytest.mark.parametrize(
    ("kind", "write", "argument", "plain"),
    [
        ("ReplicatedDict", "update", {"a": [1]}, {"a": [1]}),
        ("ReplicatedList", "append", 1, [1]),
        ("ReplicatedQueue", "put", 1, [1]),
        ("ReplicatedSet", "add", 1, {1}),
        ("ReplicatedCounter", "add", 1, 1),
    ],
)
def test_a_copy_is_a_plain_value(node, duplicate, kind, write, argument, plain):
    """So changing it cannot change the cluster. With asyncio, reading it would have to be awaited."""
    original = getattr(raftkv, kind)(node, f"{duplicate.__name__} of {kind}")
    getattr(original, write)(argument)
    assert (type(duplicate(original)), duplicate(original)) == (type(plain), plain)
    with pytest.raises(TypeError):
        duplicate(getattr(aio, kind)(node, original.name))
