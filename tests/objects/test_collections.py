"""Replicated counters, sets, lists and queues."""

import itertools
import queue
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import raftkv
from raftkv import Node, ReplicatedCounter, ReplicatedList, ReplicatedQueue, ReplicatedSet


def test_a_counter_loses_nothing(node: Node) -> None:
    """What threads add is all there, and each of them is told another sum."""
    counter = ReplicatedCounter(node, "visits")
    with ThreadPoolExecutor(4) as pool:
        sums = list(pool.map(lambda _: counter.add(), range(100)))
    assert sorted(sums) == list(range(1, 101))
    assert counter.get() == counter.get(consistent=True) == 100
    counter.set(5)
    assert counter.add(-7) == -2
    assert repr(counter) == "ReplicatedCounter('visits', -2)"
    counter.clear()
    assert counter.get() == 0


def test_a_counter_counts_whole_numbers(node: Node) -> None:
    """Anything else is refused, and so is a sum that has no room."""
    counter = ReplicatedCounter(node, "numbers")
    wrong: Any = 1.5
    with pytest.raises(raftkv.InvalidRequest, match="float"):
        counter.add(wrong)
    with pytest.raises(raftkv.InvalidRequest, match="64 bits"):
        counter.set(2**63)
    counter.set(2**63 - 1)
    with pytest.raises(raftkv.ReplyError):
        counter.add()
    node.client.set("numbers", "many")
    with pytest.raises(raftkv.InvalidRequest, match="many"):
        counter.get()


def test_a_set_is_a_set(node: Node) -> None:
    """Members are there once, whole numbers and text are different, and the other types are refused by name."""
    members = ReplicatedSet(node, "members")
    assert members.add("1")
    assert not members.add("1")
    assert members.update([1, "1", "a"]) == 2
    assert members.update([]) == 0
    assert members.copy() == set(members) == {1, "1", "a"}
    assert members == {1, "1", "a"} == members
    assert members == ReplicatedSet(node, "members")
    assert members != {1}
    assert members != [1, "1", "a"]
    assert 1 in members
    assert 2 not in members
    assert members.discard(1)
    assert not members.discard(1)
    with pytest.raises(KeyError):
        members.remove(1)
    assert {members.pop(), members.pop()} == {"1", "a"}
    with pytest.raises(KeyError):
        members.pop()
    assert len(members) == 0
    for wrong in (float("nan"), [1], frozenset()):
        with pytest.raises(raftkv.InvalidRequest, match=type(wrong).__name__):
            members.add(wrong)  # type: ignore[arg-type]


def test_a_list_is_a_list(node: Node) -> None:
    """It grows and shrinks at both ends, and its indices are those of a list."""
    values = ReplicatedList(node, "values")
    values.extend([2, {"three": 3}])
    values.extend([])
    values.append(None)
    values.appendleft([1])
    assert values.copy() == list(values) == [[1], 2, {"three": 3}, None]
    assert values == [[1], 2, {"three": 3}, None] == values
    assert values == ReplicatedList(node, "values")
    assert values != [[1]]
    assert values != "a text"
    assert {"three": 3} in values
    values[1] = "two"
    assert (values[1], values[-1], len(values)) == ("two", None, 4)
    for act in (lambda: values[4], lambda: values.__setitem__(-5, 0)):
        with pytest.raises(IndexError):
            act()
    assert values.pop() is None
    assert values.popleft() == [1]
    values.keep_last(1)
    assert repr(values) == "ReplicatedList('values', [{'three': 3}])"
    values.keep_last(0)
    for take in (values.pop, values.popleft):
        with pytest.raises(IndexError):
            take()
    with pytest.raises(IndexError):
        values[0] = 1


def test_a_list_has_the_parts_of_a_list(node: Node) -> None:
    """Whatever the ends and the step of a slice are, below 0 or beyond the values. Who reads backwards sees one moment, too."""
    plain = [0, 1, 2, 3]
    values = ReplicatedList(node, "parts", int)
    values.extend(plain)
    ends = (None, -6, -4, -1, 0, 1, 3, 9)
    for begin, end, step in itertools.product(ends, ends, (None, 1, 2, -1)):
        assert values[begin:end:step] == plain[begin:end:step], (begin, end, step)
    wrong: Any = "1"
    for act in (lambda: values[wrong], lambda: values.__setitem__(wrong, 0), lambda: values[::0]):
        with pytest.raises((TypeError, ValueError)):
            act()
    backwards = reversed(values)
    values.clear()
    assert list(backwards) == [3, 2, 1, 0]


@pytest.mark.long
def test_a_queue_gives_each_value_to_one(node: Node) -> None:
    """Values leave in the order in which they came; a caller that finds none waits for one, for as long as it said."""
    jobs = ReplicatedQueue(node, "jobs", int)
    for number in range(20):
        jobs.put(number)
    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(lambda _: jobs.get(), range(20))) == list(range(20))
        with pytest.raises(queue.Empty):
            jobs.get()
        with pytest.raises(queue.Empty):
            jobs.get(timeout=0.0001)
        waiting = pool.submit(jobs.get, 60)
        jobs.put(1)
        assert waiting.result() == 1
    wrong: Any = "no number"
    with pytest.raises(raftkv.InvalidRequest, match="str"):
        jobs.put(wrong)


def test_a_true_argument_of_get_waits_without_a_limit(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """As in `queue.Queue`, although True equals 1."""
    jobs, waits = ReplicatedQueue(node, "blocking"), []

    async def pop_at(position: int, wait_s: float) -> tuple[int] | None:
        waits.append(wait_s)
        return (1,) if len(waits) == 3 else None

    monkeypatch.setattr(jobs, "_pop_at", pop_at)
    assert jobs.get(True) == 1
    assert min(waits) > 1
