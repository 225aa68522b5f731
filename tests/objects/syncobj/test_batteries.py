"""PySyncObj's batteries on raftkv."""

from collections.abc import Iterator
from typing import Any

import pytest

from raftkv.objects.machine.state_diff import reorder_sets
from raftkv.objects.syncobj import (
    ReplCounter,
    ReplDict,
    ReplList,
    ReplLockManager,
    ReplPriorityQueue,
    ReplQueue,
    ReplSet,
    SyncObj,
    SyncObjConf,
    SyncObjException,
)
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import QUICK, SECONDS, addresses

KINDS = (ReplCounter, ReplDict, ReplList, ReplPriorityQueue, ReplQueue, ReplSet)


@pytest.fixture(scope="module")
def pair(own_logging: None) -> Iterator[list[dict[type, Any]]]:
    """The batteries of two nodes, by their class, and a lock manager each."""
    places = addresses(2)
    found: list[dict[type, Any]] = []
    objects = []
    for place in places:
        batteries: dict[type, Any] = {kind: kind() for kind in KINDS}
        batteries[ReplLockManager] = ReplLockManager(autoUnlockTime=75, selfID=place)
        objects.append(SyncObj(place, places, conf=SyncObjConf(**QUICK), consumers=[*batteries.values()]))
        found.append(batteries)
    yield found
    for batteries, each in zip(found, objects, strict=True):
        batteries[ReplLockManager].destroy()
        each.destroy_synchronous()


@pytest.mark.parametrize(
    ("kind", "calls", "data"),
    [
        (ReplCounter, [("set", (3,), 3), ("add", (4,), 7), ("sub", (2,), 5), ("inc", (), 6)], 6),
        (
            ReplDict,
            [("reset", ({"a": 1},), None), ("set", ("b", 2), None), ("setdefault", ("a", 9), 1), ("pop", ("a",), 1)],
            {"b": 2},
        ),
        (
            ReplList,
            [("reset", ([3, 1],), None), ("append", (2,), None), ("pop", (), 2), ("sort", (), None), ("pop", (0,), 1)],
            [3],
        ),
        (
            ReplSet,
            [("reset", ({1, 2},), None), ("add", (3,), None), ("discard", (1,), None), ("remove", (2,), None)],
            {3},
        ),
        (ReplQueue, [("put", ("a",), True), ("put", ("b",), True), ("get", (), "a")], 1),
        (ReplPriorityQueue, [("put", (2,), True), ("put", (1,), True), ("get", (), 1)], 1),
    ],
)
def test_a_battery_is_the_same_on_both_nodes(
    pair: list[dict[type, Any]], kind: type, calls: list[Any], data: object
) -> None:
    """Each call returns what it does to an object of Python's own, and the other node comes to the same."""
    one, other = pair[0][kind], pair[1][kind]
    for name, arguments, result in calls:
        assert getattr(one, name)(*arguments, sync=True) == result

    def held(battery: Any) -> object:
        looks = {ReplCounter: "get", ReplQueue: "qsize", ReplPriorityQueue: "qsize"}
        return getattr(battery, looks.get(kind, "rawData"))()

    assert held(one) == data
    wait_until("the other has it", lambda: held(other) == data, SECONDS)


@pytest.mark.long
def test_a_set_gives_away_the_same_member_everywhere(pair: list[dict[type, Any]]) -> None:
    """Whichever comes first in the table of a process, whose order has another history in each."""
    one, other = pair[0][ReplSet], pair[1][ReplSet]
    one.reset({f"job {number}" for number in range(49)} | {frozenset(map(str, range(50)))}, sync=True)
    wait_until("the other has them", lambda: len(other) == 50, SECONDS)
    reorder_sets(other.rawData())
    taken = [one.pop(sync=True) for _ in range(10)]
    wait_until("the other has given some away", lambda: len(other) == 40, SECONDS)
    assert other.rawData() == one.rawData()
    assert other.pop(sync=True) not in taken
    one.reset(set(), sync=True)
    with pytest.raises(SyncObjException) as raised:
        one.pop(sync=True)
    assert isinstance(raised.value.__cause__, KeyError)


def test_an_error_of_a_battery_has_its_cause(pair: list[dict[type, Any]]) -> None:
    """Where pysyncobj's own decorator stands between, the error is the cause of another, and the battery goes on."""
    found = pair[0][ReplList]
    found.reset([], sync=True)
    with pytest.raises(SyncObjException) as raised:
        found.remove("nothing", sync=True)
    assert isinstance(raised.value.__cause__, ValueError)
    told: list[Any] = []
    found.remove("nothing", callback=lambda result, reason: told.append(reason))
    found.append(1, sync=True)
    assert isinstance(told[0], ValueError)


def test_a_lock_is_had_by_one(pair: list[dict[type, Any]]) -> None:
    """Until it is given back."""
    one, other = (batteries[ReplLockManager] for batteries in pair)
    assert one.tryAcquire("lock", sync=True)
    assert not other.tryAcquire("lock", sync=True)
    assert one.isAcquired("lock")
    one.release("lock", sync=True)
    assert other.tryAcquire("lock", sync=True, timeout=SECONDS)


def test_the_module_has_every_name_of_pysyncobjs():
    """Programs import `SyncObjConsumer` and `replicated` from it, also with a star."""
    from pysyncobj import batteries as theirs

    from raftkv.objects.syncobj import batteries as ours

    assert [name for name in vars(theirs) if not hasattr(ours, name)] == []
    assert {"SyncObjConsumer", "replicated"} <= set(ours.__all__)
