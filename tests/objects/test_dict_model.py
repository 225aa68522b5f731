"""A `ReplicatedDict` behaves like a `dict` of deep copies, with every kind of key and value and at any size."""

from contextlib import nullcontext
from copy import deepcopy
from random import Random

import pytest

import raftkv
from raftkv import ReplicatedDict
from raftkv.objects import dict_scan, dictionary
from tests.objects.everyday import KEYS, draw, exactly
from tests.scale import scaled


class Model(dict):
    """A dict with the additional methods of a `ReplicatedDict`, written in terms of its own."""

    load, scan = dict.update, dict.items

    def batch(self):
        return nullcontext(self)

    def modify(self, key, function, default=None):
        self[key] = function(self.get(key, default))
        return self[key]


def _store(items, key, value):
    items[key] = value


def _delete(items, key, value):
    del items[key]


def _many(key, value):
    """Enough items that the hash leaves its packed layout."""
    return {(key, number): value if number < 3 else number for number in range(150)}


def _prune(items, key, value):
    with items.batch() as batch:
        for one in list(items):
            if isinstance(one, tuple) and len(one) == 2:
                del batch[one]


OPERATIONS = [
    _store,
    _store,
    _delete,
    _prune,
    lambda items, key, value: items[key],
    lambda items, key, value: items.get(key, value),
    lambda items, key, value: (key in items, key in items.keys(), len(items)),  # noqa: SIM118 - the view is tested
    lambda items, key, value: items.pop(key),
    lambda items, key, value: items.pop(key, value),
    lambda items, key, value: items.setdefault(key, value),
    lambda items, key, value: items.update([(key, value), ((key,), [value])]),
    lambda items, key, value: items.load(_many(key, value)),
    lambda items, key, value: items.modify(key, lambda old: (type(old).__name__, value), default=value),
    lambda items, key, value: dict(items.items()),
    lambda items, key, value: dict(items.scan()),
    lambda items, key, value: dict(zip(items.keys(), items.values(), strict=True)),
    lambda items, key, value: items | {key: value},
]


def outcome(operation, items, key, value):
    try:
        return exactly(operation(items, key, deepcopy(value)))
    except KeyError as error:
        return f"KeyError: {error.args}"


@pytest.fixture(params=["node", "client"])
def where(request, node):
    with raftkv.connect(node.url) as client:
        yield node if request.param == "node" else client


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(4))
def test_random_operations_have_the_results_of_a_dict(where, request, monkeypatch, seed):
    """The thresholds are lowered so that each run crosses them."""
    monkeypatch.setattr(dict_scan, "PAGE_ITEMS", 7)
    monkeypatch.setattr(dictionary, "_LOAD_ITEMS", 60)
    monkeypatch.setattr(dictionary, "_LOAD_BYTES", 2_000)
    monkeypatch.setattr(dictionary, "_MAX_SENT_BYTES", 20)
    random, model, items = Random(seed), Model(), ReplicatedDict(where, request.node.name).within(30)
    for step in range(scaled(1_000)):
        operation, key, value = random.choice(OPERATIONS), random.choice(KEYS), draw(random)
        assert outcome(operation, items, key, value) == outcome(operation, model, key, value), step
    assert exactly(items.copy()) == exactly(dict(model))


def _edit_items_and_update(items):
    view = items.items()
    for _, user in view:
        user["credits"] += 100
    items.update(view)


def _edit_values_and_update(items):
    keys, values = list(items), items.values()
    for user in values:
        user["credits"] *= 2
    items.update(zip(keys, values, strict=True))
    return all(one is other for one, other in zip(values, values, strict=True))


def _compare_before_and_after(items):
    before = dict.fromkeys(items).keys() if isinstance(items, Model) else items.keys()
    items["new"] = {"credits": -1}
    return items.keys() - before, len(before)


def _delete_in_a_loop(items):
    for key in list(items) if isinstance(items, Model) else items:
        if key in (3, 7, "new"):
            del items[key]


def _summarize(items):
    return (
        max(items.items(), key=lambda item: item[1]["credits"]),
        sorted(items)[:3],
        {"credits": 202} in items.values(),
    )


@pytest.mark.parametrize("size", [10, pytest.param(20_000, marks=pytest.mark.long)])
def test_idioms_have_the_results_of_a_dict(where, request, size):
    """No threshold is changed here."""
    model, items = Model(), ReplicatedDict(where, request.node.name).within(60)
    for each in (model, items):
        each.load((number, {"credits": number}) for number in range(size))
    for idiom in (
        _edit_items_and_update,
        _edit_values_and_update,
        _compare_before_and_after,
        _delete_in_a_loop,
        _summarize,
    ):
        assert idiom(items) == idiom(model), idiom
    assert dict(items.scan()) == model
