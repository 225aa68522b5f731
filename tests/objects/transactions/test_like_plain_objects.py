"""Random operations have the same results on a view as on a plain object, and leave the same contents."""

import queue
from operator import methodcaller as call
from random import Random

import pytest

from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet
from tests.scale import scaled
from tests.waiting import DEADLINE_SECONDS


def hours(items, key):
    return (ttl := items.ttl(key)) and round(ttl / 3600)


def of_dict(rng):
    key, other = rng.choices(["a", "b", "", 1, (2, "x")], k=2)
    value, ttl = rng.choice([0, 1, None, "long" * 3000]), rng.choice([None, 3600, 7200])

    def batch(items):
        with items.batch(ttl=ttl) as changes:
            changes[key] = value
            del changes[other]

    return [
        *(call(name, key) for name in ("get", "pop", "__contains__", "__delitem__")),
        *(call(name, key, value, ttl=ttl) for name in ("set", "setdefault")),
        call("compare_and_set", key, rng.choice([0, 1, None]), value, ttl=ttl),
        call("modify", key, lambda old: [old], ttl=ttl),
        call("update", {key: value, other: 1}),
        call("expire", key, ttl),
        call("get_many", [key, other]),
        lambda items: hours(items, key),
        rng.choice([call("copy"), set, lambda items: dict(items.popitem() for _ in range(len(items)))]),
        batch,
        len,
    ]


def of_set(rng):
    member, members = rng.randrange(6), rng.choices(range(6), k=rng.randrange(5))
    updates = ("update", "difference_update", "intersection_update", "symmetric_difference_update")
    return [
        *(call(name, member) for name in ("add", "discard", "remove", "__contains__")),
        *(call(name, members) for name in updates),
        rng.choice([call("copy"), lambda items: {items.pop() for _ in range(len(items))}]),
        len,
    ]


def of_list(rng):
    value, (index, stop) = rng.randrange(1000), rng.choices(range(-7, 7), k=2)
    return [
        *(call(name, value) for name in ("append", "appendleft")),
        *map(call, ("pop", "popleft", "copy", "__len__")),
        call("extend", [value, value + 1]),
        call("keep_last", abs(index)),
        call("__getitem__", index),
        call("__getitem__", slice(index, stop)),
        call("__setitem__", index, value),
        lambda items: [outcome(call("__getitem__", index + step), items) for step in range(3)],
    ]


def of_queue(rng):
    return [call("put", rng.randrange(3)), *map(call, ("get", "qsize", "copy"))]


def of_counter(rng):
    return [call("add", rng.randrange(-5, 5)), call("set", rng.choice([0, 1 << 62])), call("get")]


def outcome(operation, target):
    try:
        return operation(target)
    except (LookupError, queue.Empty) as error:
        return type(error)


def contents(target):
    if isinstance(target, ReplicatedDict):
        return {key: (value, hours(target, key)) for key, value in target.items()}
    return target.__copy__()


OPERATIONS = {
    ReplicatedDict: of_dict,
    ReplicatedSet: of_set,
    ReplicatedList: of_list,
    ReplicatedQueue: of_queue,
    ReplicatedCounter: of_counter,
}


@pytest.mark.long
@pytest.mark.parametrize("kind", OPERATIONS)
def test_a_view_behaves_like_its_object(node, client, kind):
    rng, plain, shared = Random(1), kind(client, "plain"), kind(client, "shared")
    for _ in range(scaled(400)):
        for name in ("plain", "shared"):
            client.expire(name, 86_400)
        with rng.choice([client, node.client.within(DEADLINE_SECONDS)]).transaction() as t:
            for _ in range(rng.choice([1, 2, 6, 14])):
                operation = call("clear") if rng.random() < 0.02 else rng.choice(OPERATIONS[kind](rng))
                assert outcome(operation, shared.using(t)) == outcome(operation, plain), operation
        assert contents(shared) == contents(plain)
        assert (client.ttl("shared") > 0) == (client.ttl("plain") > 0)


@pytest.mark.long
@pytest.mark.usefixtures("either_commit")
def test_writes_and_reads_may_exceed_the_arguments_of_a_lua_call(client):
    items, members, values = ReplicatedDict(client, "d"), ReplicatedSet(client, "s"), ReplicatedList(client, "l")
    numbers = range(8_001)
    with client.transaction() as t:
        assert items.using(t).get_many(numbers) == {}
        with items.using(t).batch(ttl=3600) as batch:
            for number in numbers:
                batch[number] = number
        assert members.using(t).update(numbers) == len(numbers)
        values.using(t).extend(numbers)
    with client.transaction() as t:
        assert sorted(items.using(t)) == sorted(members.using(t)) == values.using(t).copy() == [*numbers]
        members.using(t).difference_update(numbers)
    assert (hours(items, 8_000), len(members)) == (1, 0)
