"""The static types of the objects. `make lint` checks them, and fails if a ``type: ignore`` is not needed."""

from __future__ import annotations

import asyncio
from typing import Any, assert_type

import pytest

from raftkv import InvalidRequest, Node, ReplicatedDict, ReplicatedQueue, ReplicatedSet, aio


def test_a_queue_takes_the_spellings_of_the_standard_library(node: Node) -> None:
    jobs = ReplicatedQueue(node, "jobs", int)
    jobs.put(item=1)
    jobs.put_nowait(item=2)
    jobs.put(value=3)
    assert assert_type(jobs.get(True, timeout=5), int) == 1
    assert [jobs.get(True, 5), jobs.get(block=True, timeout=5)] == [2, 3]


def test_a_set_may_have_a_member_type(node: Node) -> None:
    names: ReplicatedSet[str] = ReplicatedSet(node, "names")
    node.client.transact(lambda t: assert_type(names.using(t), ReplicatedSet[str]).add("a"))
    untyped = ReplicatedSet(node, "names")
    assert assert_type(untyped.copy(), set[Any]) == {"a"}
    assert assert_type(ReplicatedSet[str](node, "names").pop(), str) == "a"


def test_the_function_of_modify_is_checked(node: Node) -> None:
    def start(old: int | None) -> int:
        return 1 if old is None else old

    counts = ReplicatedDict(node, "counts", int)
    counts.modify("n", start)
    assert counts.modify("n", lambda n: n + 1) == 2
    with pytest.raises(InvalidRequest):
        counts.modify("n", hex)  # type: ignore[arg-type]


def test_the_same_holds_for_asyncio(node: Node) -> None:
    async def double(number: int) -> int:
        return 2 * number

    async def main() -> None:
        jobs = aio.ReplicatedQueue(node, "jobs", int)
        await jobs.put(item=await aio.ReplicatedDict(node, "counts", int).modify("new", double, 2))
        assert assert_type(await jobs.get(True, timeout=5), int) == 4
        assert assert_type(await aio.ReplicatedSet[str](node, "none").copy(), set[str]) == set()

    asyncio.run(main())
