"""Views, loops and copies of the replicated collections follow Python's protocols, at any size."""

import asyncio
import copy

import pytest

import raftkv
from raftkv import ReplicatedDict, aio
from raftkv.objects import dict_scan

ITEMS = {f"key:{number}": [number] for number in range(600)}


@pytest.fixture
def pages(monkeypatch):
    """The cursors of the pages that are fetched. `ITEMS` count as many."""
    cursors, fetch = [], dict_scan.Scan._fetch
    monkeypatch.setattr(dict_scan, "MAX_ITEMS_AT_ONCE", 100)
    monkeypatch.setattr(dict_scan, "PAGE_ITEMS", 50)
    monkeypatch.setattr(dict_scan.Scan, "_fetch", lambda scan, cursor: cursors.append(cursor) or fetch(scan, cursor))
    return cursors


@pytest.fixture
def filled(node, request):
    items = ReplicatedDict(node, request.node.name).within(30)
    items.update(ITEMS)
    return items


def test_the_start_of_a_large_dict_costs_one_page(filled, pages):
    """Lookups cost none, and neither does a write to the current item or after a loop."""
    keys, items = filled.keys(), filled.items()
    assert ("key:7" in keys, 7 in keys, ("key:7", [7]) in items, len(items), pages) == (True, False, True, 600, [])
    del keys, items
    del filled[next(iter(filled))]
    for key, value in filled.items():
        filled[key] = value
        break
    assert pages == [0, 0]


@pytest.mark.parametrize("paged", [False, True])
def test_views_correspond_and_outlast_later_writes(filled, request, paged):
    """A program can compare the keys before and after its change."""
    if paged:
        request.getfixturevalue("pages")
    keys, values, items = filled.keys(), filled.values(), filled.items()
    assert list(zip(keys, values, strict=True)) == list(items) == list(filled.copy().items())
    filled["new"] = 1
    assert filled.keys() - keys == {"new"}
    filled.clear()
    assert (dict(items), len(values), keys, [7] in values) == (ITEMS, 600, ITEMS.keys(), True)
    assert list(reversed(keys)) == list(keys)[::-1]


def test_a_loop_does_not_visit_the_keys_that_it_adds(node, filled, pages):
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


def test_a_small_view_keeps_its_objects(filled):
    """They can be changed in one loop and stored in another."""
    items = filled.items()
    for _, value in items:
        value.append(0)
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
