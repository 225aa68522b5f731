"""Behaviour specific to the asyncio objects. The shared operations are tested through the blocking classes."""

import asyncio
import gc
import queue
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

import raftkv
from raftkv import Node, aio
from raftkv.objects.write_coalescing import WriteCoalescer
from tests.objects.conftest import MakeNode

Where = Node | raftkv.client.AsyncClient[bytes] | raftkv.client.AsyncClient[str]


@pytest.fixture(params=["node", "client", "decoding client"])
def where(node: Node, request: pytest.FixtureRequest) -> Iterator[Where]:
    """Who keeps the objects."""
    if request.param == "node":
        yield node
    elif request.param == "client":
        yield raftkv.connect_async(node.url)
    else:
        yield raftkv.connect_async(node.url, decode_responses=True)


def in_loop(where: Where, work: Callable[[], Awaitable[None]]) -> None:
    """Run `work` in an event loop of its own, and close a client in it."""

    async def run() -> None:
        try:
            await work()
        finally:
            if not isinstance(where, Node):
                where.close()

    asyncio.run(run())


@pytest.mark.long
def test_a_dict_is_awaited(where: Where) -> None:
    """Whatever the one for threads does, it does; both see the same."""

    async def work() -> None:
        settings = aio.ReplicatedDict(where, "awaited")
        await settings.clear()
        await settings.set("colour", "blue")
        await settings.update({"size": 3}, tags=["new"])
        assert (await settings.get("colour"), await settings.get("none"), await settings.get("none", 1)) == (
            "blue",
            None,
            1,
        )
        assert await settings.get("colour", consistent=True) == "blue"
        assert sorted([key async for key in settings]) == ["colour", "size", "tags"]
        assert await settings.length() == 3
        assert await settings.contains("size")
        assert await settings.delete("size")
        assert not await settings.delete("size")
        assert await settings.setdefault("colour", "red") == "blue"
        assert await settings.compare_and_set("colour", "blue", "green")
        assert not await settings.compare_and_set("colour", "blue", "red")
        assert await settings.pop("colour") == "green"
        assert await settings.pop("colour", None) is None
        with pytest.raises(KeyError):
            await settings.pop("colour")
        assert await settings.popitem() == ("tags", ["new"])
        await settings.load({str(number): number for number in range(2500)})
        assert len(await settings.copy()) == 2500
        assert await settings.expire("1", 60)
        assert 0 < (await settings.ttl("1") or 0) <= 60
        assert repr(settings) == "raftkv.aio.ReplicatedDict('awaited')"

    in_loop(where, work)


def test_a_block_of_changes_happens_together(where: Where, node: Node) -> None:
    """At its end, and not at all after an exception."""

    async def work() -> None:
        settings = aio.ReplicatedDict(where, "block", int)
        async with settings.batch() as batch:
            batch["a"] = 1
            batch["b"] = 2
            assert await settings.length() == 0
        async with settings.batch() as batch:
            del batch["a"]
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        in_loop(where, work)
    assert raftkv.ReplicatedDict(node, "block") == {"a": 1, "b": 2}
    node.client.delete("block")


@pytest.mark.parametrize(
    ("later", "left"),
    [
        (lambda settings: settings.delete("a"), None),
        (lambda settings: settings.within(3).update(a=3), 3),
        (lambda settings: settings.within(3).set("a", 3), 3),
    ],
    ids=["delete", "update", "set"],
)
def test_cancelled_write_does_not_overwrite_a_later_one(
    node: Node,
    monkeypatch: pytest.MonkeyPatch,
    later: Callable[[aio.ReplicatedDict[int]], Awaitable[object]],
    left: int | None,
) -> None:
    """What a cancelled call was to store may still be on its way, with what others store. What is done after it comes after it."""
    held = asyncio.Event()
    write = WriteCoalescer._write

    async def write_later(self: WriteCoalescer, calls: Any) -> None:
        if any(call.field == b"b" for call in calls):
            await held.wait()
        await write(self, calls)

    async def work() -> None:
        settings = aio.ReplicatedDict(node, "left behind", int)
        cancelled, other = asyncio.create_task(settings.set("a", 1)), asyncio.create_task(settings.set("b", 2))
        for _ in range(5):
            await asyncio.sleep(0)  # by then it is under way
        cancelled.cancel()
        await asyncio.wait([cancelled])
        asyncio.get_running_loop().call_later(0.1, held.set)
        await later(settings)
        await other
        assert await settings.get("a") == left

    monkeypatch.setattr(WriteCoalescer, "_write", write_later)
    in_loop(node, work)


def test_a_change_during_a_write_is_in_the_next(node: Node) -> None:
    """A task may collect changes while another one writes them."""

    async def work() -> None:
        settings = aio.ReplicatedDict(node, "collected", int)
        batch = settings.batch()
        batch["a"] = batch["b"] = 1
        writing = asyncio.create_task(batch.write())
        await asyncio.sleep(0)  # it has sent what there is
        batch["a"] = 1  # somebody else may have stored another value in between
        batch["b"] = batch["c"] = 2
        await writing
        assert await settings.copy() == {"a": 1, "b": 1}
        assert len(batch) == 3
        await batch.write()
        assert await settings.copy() == {"a": 1, "b": 2, "c": 2}
        assert (len(batch), batch.size_bytes) == (0, 0)

    in_loop(node, work)


@pytest.mark.long
def test_tasks_lose_nothing(where: Where) -> None:
    """What many tasks do at a time is all there, and each value of a queue is given to one."""

    async def work() -> None:
        visits, names = aio.ReplicatedCounter(where, "tasks"), aio.ReplicatedSet(where, "names")
        await asyncio.gather(visits.clear(), names.clear())
        assert sorted(await asyncio.gather(*(visits.add() for _ in range(50)))) == list(range(1, 51))
        assert await visits.get() == 50
        assert sum(await asyncio.gather(*(names.add("alice") for _ in range(10)))) == 1
        assert (await names.length(), await names.contains("alice"), [name async for name in names]) == (
            1,
            True,
            ["alice"],
        )

        jobs = aio.ReplicatedQueue(where, "tasks:jobs", int)
        await asyncio.gather(*(jobs.put(number) for number in range(10)))
        assert sorted(await asyncio.gather(*(jobs.get() for _ in range(10)))) == list(range(10))
        with pytest.raises(queue.Empty):
            await jobs.get()
        waiting = asyncio.create_task(jobs.get(timeout=60))
        await jobs.put(1)
        assert await waiting == 1

    in_loop(where, work)


def test_a_list_has_methods_for_its_indices(node: Node) -> None:
    """And raises what lists do."""

    async def work() -> None:
        values = aio.ReplicatedList(node, "indices")
        await values.extend([1, 2])
        await values.set(0, "one")
        assert (await values.get(0), await values.get(-1), [value async for value in values]) == ("one", 2, ["one", 2])
        assert (await values.length(), await values.get(slice(-1, None)), await values.get(slice(5, 9))) == (2, [2], [])
        for act in (values.get(2), values.set(2, 0)):
            with pytest.raises(IndexError):
                await act
        assert (await values.pop(), await values.popleft()) == (2, "one")

    in_loop(node, work)


@pytest.mark.long
def test_a_node_without_a_port_has_objects_for_tasks(make_node: MakeNode, recwarn: pytest.WarningsRecorder) -> None:
    """In one event loop after the other, each of which leaves no connection open."""

    async def add() -> int:
        return await aio.ReplicatedCounter(node, "runs").add()

    with make_node(client=None) as node:
        assert [asyncio.run(add()) for _ in range(3)] == [1, 2, 3]
        assert len(node._live_run()._async_clients) == 1, "those of loops that are closed are forgotten"
    gc.collect()
    assert not [warning for warning in recwarn if issubclass(warning.category, ResourceWarning)]


def test_a_waiting_call_fails_when_the_node_has_stopped(make_node: MakeNode) -> None:
    """At once, and not when its time is over."""
    node = make_node()

    async def work() -> None:
        jobs = aio.ReplicatedQueue(node, "jobs")
        async with node:
            waiting = asyncio.create_task(jobs.get(timeout=100))
            await jobs.length()
        # The outcome is uncertain if the pop was sent just as the node closed the connection.
        with pytest.raises((raftkv.Unavailable, raftkv.Uncertain), match="closed"):
            await waiting
        with pytest.raises(raftkv.Unavailable):
            await jobs.length()

    asyncio.run(asyncio.wait_for(work(), 60))


@pytest.mark.long
def test_a_write_that_is_cancelled_happens_whole_or_not_at_all(node: Node) -> None:
    """Wherever it is cancelled; and a caller that asks next has its own answer."""

    async def work() -> None:
        pair = aio.ReplicatedDict(node, "cancelled", int)
        for number in range(100):
            writing = asyncio.create_task(pair.update(a=number, b=number))
            for _ in range(number % 25):
                await asyncio.sleep(0)
            writing.cancel()
            assert await pair.setdefault("own", 7) == 7
            found = await pair.copy(consistent=True)
            assert found.get("a") == found.get("b")

    in_loop(node, work)


def test_objects_for_tasks_need_what_is_awaited(node: Node) -> None:
    """A client for threads would hold up the event loop."""
    wrong: Any = node.client
    with pytest.raises(raftkv.InvalidSettings, match="connect_async"):
        aio.ReplicatedSet(wrong, "x")


def test_a_long_loop_lets_other_tasks_run(node: Node) -> None:
    async def main() -> None:
        items, members = aio.ReplicatedDict(node, "long dict"), aio.ReplicatedSet[int](node, "long set")
        values, numbers = aio.ReplicatedList(node, "long list"), range(1_100)
        await items.update(dict.fromkeys(numbers, 0))
        await members.update(numbers)
        await values.extend(numbers)
        await node.async_client.mset({f"long:{number}": 0 for number in numbers})
        keys = node.async_client.reading("local").scan_iter("long:*", count=500)
        async with items.watch(initial=True) as watch:
            for source in items.scan(), items, members, values, keys, watch:
                iterator = aiter(source)
                await anext(iterator)
                other = asyncio.create_task(asyncio.sleep(0))
                for _ in numbers[1:]:
                    await anext(iterator)
                assert other.done(), source

    asyncio.run(main())
