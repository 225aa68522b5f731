"""The static types of the objects. `make lint` checks them."""

import asyncio
from typing import Annotated, Any, Literal, Optional, assert_type

import msgspec
import pytest

from raftkv import InvalidRequest, Node, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio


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


def test_the_function_of_modify_takes_and_returns_the_value_type(node: Node) -> None:
    """mypy reports an ignore that is not needed."""

    def count(number: int | None) -> int:
        return (number or 0) + 1

    numbers, tags = ReplicatedDict(node, "visits", int), ReplicatedDict(node, "tags", list[str])
    assert assert_type(numbers.modify("n", count), int) == 1
    assert numbers.modify("n", lambda n: assert_type(n, int) + 1, default=0) == 2
    assert tags.modify("a", lambda old: [*old, "new"], default=[]) == ["new"]
    assert ReplicatedDict(node, "untyped").modify("a", lambda text: text.upper(), "a") == "A"
    with pytest.raises(InvalidRequest):
        numbers.modify("n", lambda n: f"{n}")  # type: ignore[arg-type, return-value]
    with pytest.raises(AttributeError):
        numbers.modify("n", lambda n: n.upper())  # type: ignore[attr-defined]


def test_the_same_holds_for_asyncio(node: Node) -> None:
    async def double(number: int) -> int:
        return 2 * number

    async def main() -> None:
        jobs = aio.ReplicatedQueue(node, "jobs", int)
        await jobs.put(item=await aio.ReplicatedDict(node, "counts", int).modify("new", double, 2))
        assert assert_type(await jobs.get(True, timeout=5), int) == 4
        assert assert_type(await aio.ReplicatedSet[str](node, "none").copy(), set[str]) == set()

    asyncio.run(main())
