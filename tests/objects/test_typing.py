"""The static types of the objects. `make lint` checks them."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Literal, Optional, assert_type

import msgspec

from raftkv import Node, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio


def test_a_queue_takes_the_spellings_of_the_standard_library(node: Node) -> None:
    jobs = ReplicatedQueue(node, "jobs", int)
    jobs.put(item=1)
    jobs.put_nowait(item=2)
    jobs.put(value=3)
    assert assert_type(jobs.get(True, timeout=5), int) == 1
    assert [jobs.get(True, 5), jobs.get(block=True, timeout=5)] == [2, 3]


def test_the_value_type_may_be_any_type_expression(node: Node) -> None:
    numbers = assert_type(ReplicatedDict(node, "numbers", int | None), ReplicatedDict[int | None])
    numbers["none"] = None
    assert numbers.copy() == {"none": None}
    assert_type(ReplicatedList(node, "list", Optional[int]), ReplicatedList[int | None])  # noqa: UP045
    assert_type(ReplicatedQueue(node, "queue", Literal["a", "b"]), ReplicatedQueue[Literal["a", "b"]])
    assert_type(ReplicatedDict(node, "sizes", Annotated[int, msgspec.Meta(ge=0)]), ReplicatedDict[int])
    assert_type(ReplicatedDict(node, "any", None), ReplicatedDict[Any])
    assert_type(aio.ReplicatedDict(node, "dict", int | str), aio.ReplicatedDict[int | str])
    assert_type(aio.ReplicatedList(node, "list", int | str), aio.ReplicatedList[int | str])
    assert_type(aio.ReplicatedQueue(node, "queue", int | str), aio.ReplicatedQueue[int | str])


def test_a_set_may_have_a_member_type(node: Node) -> None:
    names: ReplicatedSet[str] = ReplicatedSet(node, "names")
    node.client.transact(lambda t: assert_type(names.using(t), ReplicatedSet[str]).add("a"))
    untyped = ReplicatedSet(node, "names")
    assert assert_type(untyped.copy(), set[Any]) == {"a"}
    assert assert_type(ReplicatedSet[str](node, "names").pop(), str) == "a"


def test_the_function_of_modify_need_not_have_the_value_type(node: Node) -> None:
    mixed: ReplicatedDict[int | str] = ReplicatedDict(node, "mixed")
    assert assert_type(mixed.modify("n", lambda n: n + 1, default=0), int | str) == 1
    tags = ReplicatedDict(node, "tags", frozenset[str])
    assert tags.modify("a", lambda old: {*old, "new"}, default=frozenset()) == {"new"}


def test_the_same_holds_for_asyncio(node: Node) -> None:
    async def double(number: int) -> int:
        return 2 * number

    async def main() -> None:
        jobs = aio.ReplicatedQueue(node, "jobs", int)
        await jobs.put(item=await aio.ReplicatedDict(node, "counts", int).modify("new", double, 2))
        assert assert_type(await jobs.get(True, timeout=5), int) == 4
        assert assert_type(await aio.ReplicatedSet[str](node, "none").copy(), set[str]) == set()

    asyncio.run(main())
