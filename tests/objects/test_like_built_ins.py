"""Lists, sets and queues give the results and errors of `list`, `set` and `queue.Queue`, and change atomically."""

import asyncio
import operator
import queue
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from functools import partial
from itertools import product, starmap
from random import Random

import pytest
from msgspec.structs import replace

import raftkv
from raftkv import ReplicatedList, ReplicatedQueue, ReplicatedSet, aio
from raftkv.kv.versions.rules import Rules
from raftkv.objects import sequences
from tests.scale import scaled
from tests.waiting import DEADLINE_SECONDS, wait_until

VALUES = [0, 1, 1.0, True, "1", None, [1], (1,), {"a": 1, "b": 2}, {"b": 2, "a": 1}, b"\xff"]
MEMBERS = [0, 1, 1.0, True, 2.5, "1", None, (1, "a"), b"\xff", date.min]
INDEXES = [*range(-7, 8), 2**62, -(2**62), "1"]
ERRORS = (IndexError, KeyError, TypeError, ValueError, queue.Empty)
SET_OPERATORS = ["or_", "and_", "sub", "xor", "le", "lt", "ge", "gt", "ior", "iand", "isub", "ixor"]


def outcome(function, *arguments, **named):
    """Return the result, or the built-in class of the error."""
    try:
        return function(*arguments, **named)
    except ERRORS as error:
        return next(kind for kind in ERRORS if isinstance(error, kind))


def list_call(random):
    value, index = random.choice(VALUES), random.choice(INDEXES)
    ends = [random.choice([None, random.choice(INDEXES), index]) for _ in range(2)]
    calls = [
        ("extend", random.choices(VALUES, k=6)),
        ("insert", index, value),
        ("remove", value),
        ("pop",),
        ("pop", index),
        ("__delitem__", index),
        ("__getitem__", index),
        ("__setitem__", index, value),
        ("__delitem__", slice(*ends, random.choice([None, None, -1, 2, -3, 0, 2**70]))),
        ("index", value, *random.sample(INDEXES, random.randrange(3))),
        ("count", value),
    ]
    return random.choice(calls)


def set_call(random):
    operands = [random.choices(MEMBERS, k=random.randrange(9)) for _ in range(random.randrange(3))]
    if random.random() < 0.05:
        operands = [5]
    if random.random() < 0.6:
        names = ["union", "intersection", "difference", "update", "intersection_update", "difference_update"]
        return random.choice(names), *operands
    names = ["symmetric_difference", "symmetric_difference_update", "issubset", "issuperset", "isdisjoint"]
    return random.choice(names), *operands[:1]


def queue_call(random):
    return random.choice([("put_nowait", random.choice(VALUES)), ("get_nowait",), ("qsize",), ("empty",)])


@pytest.fixture(params=["blocking", pytest.param("asyncio", marks=pytest.mark.long)])
def caller(request, node):
    """A factory that takes a class name, and returns a function that calls the methods of a new object by name."""
    with asyncio.Runner() as runner:

        def call(kind, method, *arguments, **named):
            if request.param == "blocking":
                return getattr(getattr(raftkv, kind)(node, request.node.name), method)(*arguments, **named)
            method = {"__delitem__": "delete", "__getitem__": "get", "__setitem__": "set"}.get(method, method)
            return runner.run(getattr(getattr(aio, kind)(node, request.node.name), method)(*arguments, **named))

        yield lambda kind: partial(call, kind)


def test_random_calls_of_a_list(caller):
    random, plain, call = Random(1), [], caller("ReplicatedList")
    for _ in range(scaled(500)):
        method, *arguments = step = list_call(random)
        assert repr(outcome(call, *step)) == repr(outcome(getattr(plain, method), *arguments)), step
        assert repr(call("copy")) == repr(plain), step


def test_a_slice_takes_any_integers_as_its_bounds(node):
    items, plain = ReplicatedList(node, "sliced"), [1, 2, 3]
    items.extend(plain)
    items.keep_last(10**20)
    bounds = [None, 0, 1, -1, 10**20, -(10**20), 1.0]
    for part in starmap(slice, product(bounds, repeat=3)):
        if part.step != 0:
            assert outcome(items.__getitem__, part) == outcome(plain.__getitem__, part), part
    assert outcome(items.__getitem__, 10**20) is outcome(items.__setitem__, -(10**20), 0) is IndexError
    assert node.client.transact(lambda t: items.using(t)[-(10**20) : 10**20]) == plain


def test_random_calls_of_a_set(caller):
    random, plain, call = Random(2), set(), caller("ReplicatedSet")
    for _ in range(scaled(500)):
        method, *arguments = step = set_call(random)
        before, expected = len(plain), outcome(getattr(plain, method), *arguments)
        if method == "update" and expected is None:
            expected = len(plain) - before
        assert (outcome(call, *step), call("copy")) == (expected, plain), step


def test_random_calls_of_a_queue(caller):
    random, plain, call = Random(3), queue.Queue(), caller("ReplicatedQueue")
    for _ in range(scaled(100)):
        method, *arguments = step = queue_call(random)
        assert outcome(call, *step) == outcome(getattr(plain, method), *arguments), step


@pytest.mark.long
def test_random_operators_of_a_set(node):
    random, plain = Random(4), set()
    members, second = ReplicatedSet(node, "left"), ReplicatedSet(node, "right")
    second.update(MEMBERS[::2])
    for _ in range(scaled(1_000)):
        name, drawn = random.choice(SET_OPERATORS), random.sample(MEMBERS, random.randrange(9))
        other = random.choice([set(drawn), frozenset(drawn), drawn, second, members])
        plain_other = other.copy() if isinstance(other, ReplicatedSet) else other
        order = 1 if name.startswith("i") else random.choice([1, -1])
        found = outcome(getattr(operator, name), *(members, other)[::order])
        expected = outcome(getattr(operator, name), *(plain, plain_other)[::order])
        assert found is members if expected is plain else (type(found), found) == (type(expected), expected), name
        assert members == plain


def test_adding_in_place_keeps_the_list_replicated(node):
    items = same = ReplicatedList(node, "added")
    items += (1, 2)
    items += items
    assert items is same
    assert items == [1, 2, 1, 2]


@pytest.mark.long
def test_large_asyncio_sets_are_operands_of_each_other(node):
    async def combine():
        even, small = aio.ReplicatedSet(node, "even"), aio.ReplicatedSet(node, "small")
        await even.update(range(0, 6_000, 2))
        await small.update(range(3_000))
        await even.symmetric_difference_update(small)
        await small.intersection_update(even)
        return await small.copy(), await even.difference(small)

    assert asyncio.run(combine()) == (set(range(1, 3_000, 2)), set(range(3_000, 6_000, 2)))


def test_a_get_that_does_not_wait_raises_what_a_queue_does(node):
    jobs = ReplicatedQueue(node, "idle")
    assert outcome(jobs.get) is outcome(jobs.get, -1) is queue.Empty
    for block, timeout in (False, None), (False, 600), (False, -1), (True, 0.0), (True, -1):
        options = {"block": block, "timeout": timeout}
        assert outcome(jobs.get, **options) is outcome(queue.Queue().get, **options)
        assert outcome(jobs.get, block, timeout) is outcome(queue.Queue().get, block, timeout)
        assert outcome(jobs.get, block, timeout=timeout) is outcome(queue.Queue().get, block, timeout=timeout)
    assert outcome(jobs.get, 5, 5) is outcome(jobs.get, True, 5, block=False) is TypeError


def test_a_queue_accepts_the_arguments_of_the_standard_one(caller):
    plain, call = queue.Queue(), caller("ReplicatedQueue")
    for method, arguments, named in [
        ("put", ["a", False], {}),
        ("put", ["b", True, -1], {}),
        ("put", [], {"item": "c", "block": True, "timeout": 5}),
        ("put_nowait", [], {"item": None}),
        ("put", ["d"], {"item": "e"}),
        ("put", [], {}),
        ("get", [True, 5], {"timeout": 5}),
        ("get", [True], {"timeout": 5}),
        ("get", [True], {"timeout": None}),
        ("get", [1, 5], {}),
        ("get", [False], {"timeout": 5}),
        ("get", [0, None], {}),
    ]:
        expected = outcome(getattr(plain, method), *arguments, **named)
        assert outcome(call, method, *arguments, **named) == expected, (method, arguments, named)


@pytest.mark.long
@pytest.mark.parametrize("options", [{"block": True}, {"timeout": None}])
def test_a_get_without_a_limit_renews_its_wait(node, monkeypatch, options):
    monkeypatch.setattr(sequences, "_WAIT_SECONDS", 0.01)
    jobs, waits = ReplicatedQueue(node, "awaited"), []
    take = jobs._QueueOperations__take
    jobs._QueueOperations__take = lambda wait_s: waits.append(wait_s) or take(wait_s)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(jobs.get, **options)
        wait_until("a third wait", lambda: len(waits) > 2)
        jobs.put(None)
        assert waiting.result() is None


@pytest.mark.long
def test_concurrent_edits_lose_and_repeat_nothing(node):
    items = ReplicatedList(node, "shared").within(DEADLINE_SECONDS)
    members = ReplicatedSet(node, "toggled").within(DEADLINE_SECONDS)
    items.extend(range(-10, 0))

    def edit(number):
        items.insert(2, number)
        items.append("last")
        members.symmetric_difference_update(["a", "b"])
        assert members.copy() in (set(), {"a", "b"})
        items.remove("last")
        return items.pop(3)

    with ThreadPoolExecutor(6) as pool:
        popped = list(pool.map(edit, range(61)))
    assert sorted([*popped, *items]) == list(range(-10, 61))
    assert members == {"a", "b"}


@pytest.mark.long
def test_an_edit_beyond_the_limit_of_a_write_changes_nothing(make_node, monkeypatch):
    monkeypatch.setattr(Rules, "limits", replace(Rules.limits, list_steps=40))
    with make_node() as node:
        items = ReplicatedList(node, "long")
        items.extend(range(100))
        for edit in (partial(items.pop, 50), partial(items.insert, 50, 0), partial(items.__delitem__, slice(50, 52))):
            with pytest.raises(raftkv.InvalidRequest):
                edit()
            assert items == list(range(100))
        assert (items.pop(97), items.pop(-97)) == (97, 2)
