"""Write coalescing: which writes are merged, and the outcome that each caller gets."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

import raftkv
from raftkv import Node, aio
from raftkv.client.command import AnyCommand
from raftkv.errors import Busy, Unavailable
from raftkv.objects.write_coalescing import MAX_BATCH_BYTES, WriteCoalescer

TIMEOUT_S = 5.0


class Writer:
    """Stands for a client: `commands` are those that have left, each with how long it may take and what answers it."""

    def __init__(self) -> None:
        self.commands: list[tuple[tuple[bytes, ...], float, asyncio.Future[int]]] = []

    def _seconds(self, timeout: float | None) -> float:
        return TIMEOUT_S

    async def run(self, command: AnyCommand, *, timeout: float) -> int:  # noqa: ASYNC109 - as of a client
        answer: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.commands.append((command.args, timeout, answer))
        return await answer

    @property
    def fields(self) -> list[list[bytes]]:
        """Those of each command."""
        return [list(args[2::2]) for args, _, _ in self.commands]


async def turns() -> None:
    """Let all others do what they can."""
    for _ in range(8):
        await asyncio.sleep(0)


def gather(work: Callable[[Writer, WriteCoalescer], Awaitable[None]]) -> None:
    """Run `work` in an event loop of its own."""

    async def run() -> None:
        writer: Any = Writer()
        await work(writer, WriteCoalescer(writer, b"dict", asyncio.get_running_loop(), set()))

    asyncio.run(run())


def store(coalescer: WriteCoalescer, *fields: bytes) -> list[asyncio.Task[None]]:
    """Have a task for each of `fields` store it."""
    return [asyncio.create_task(coalescer.store(field, b"value")) for field in fields]


async def occupy(coalescer: WriteCoalescer) -> list[asyncio.Task[None]]:
    """Have as many commands under way as there may be: what is stored next has to wait."""
    calls = []
    for field in (b"a", b"b", b"c", b"d"):
        calls += store(coalescer, field)
        await turns()
    return calls


def test_concurrent_writes_share_one_command() -> None:
    """In one command, in the order of the calls, which returns when that is answered."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        calls = store(coalescer, b"1", b"2", b"1")
        await turns()
        [(args, timeout_s, answer)] = writer.commands
        assert args == (b"HSET", b"dict", b"1", b"value", b"2", b"value", b"1", b"value")
        assert timeout_s == pytest.approx(TIMEOUT_S, abs=1)
        assert not any(call.done() for call in calls), "told too early"
        answer.set_result(2)
        await asyncio.gather(*calls)

    gather(work)


def test_few_never_wait_and_the_rest_goes_together() -> None:
    """Up to four commands are in flight. Later writes are combined into the next one."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        async def again() -> None:
            await coalescer.store(b"first", b"value")
            await coalescer.store(b"second", b"value")

        calls = [asyncio.create_task(again())]
        await turns()
        calls += await occupy(coalescer)
        calls += store(coalescer, b"e")
        await turns()
        assert writer.fields == [[b"first"], [b"a"], [b"b"], [b"c"]]
        writer.commands[0][2].set_result(1)
        await turns()
        assert writer.fields[4:] == [[b"d", b"e", b"second"]]
        for *_, answer in writer.commands[1:]:
            answer.set_result(1)
        await asyncio.gather(*calls)

    gather(work)


def test_each_call_gets_the_outcome_of_its_command() -> None:
    """All that it was for; and the next command goes all the same."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        others = await occupy(coalescer)
        calls = store(coalescer, b"1", b"2", b"3")
        writer.commands[0][2].set_exception(Unavailable("there is no leader"))
        await turns()
        later = store(coalescer, b"later")
        writer.commands[4][2].set_exception(Unavailable("there is none yet"))
        await turns()
        errors = [call.exception() for call in (others[0], *calls)]
        assert list(map(str, errors)) == ["there is no leader", *["there is none yet"] * 3]
        assert not any(call.done() for call in others[1:])
        assert writer.fields[5:] == [[b"later"]]
        for call in (*others[1:], *later):
            call.cancel()

    gather(work)


def test_a_call_cancelled_before_sending_stores_nothing() -> None:
    """A call that no command has left with never happens; one that has left goes on for the others."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        others = await occupy(coalescer)
        calls = store(coalescer, b"1", b"2", b"3")
        await turns()
        calls[1].cancel()
        writer.commands[0][2].set_result(1)
        await turns()
        assert writer.fields[4:] == [[b"1", b"3"]]
        calls[0].cancel()
        await turns()
        assert not writer.commands[4][2].cancelled()
        writer.commands[4][2].set_result(2)
        await calls[2]
        for call in others[1:]:
            call.cancel()

    gather(work)


def test_a_later_call_keeps_its_timeout() -> None:
    """A command has the time that its first call has left, and no call loses more than a tenth of its own by that."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        now_s = 100.0
        coalescer.clock = lambda: now_s
        calls = await occupy(coalescer)
        for began_s in (101.0, 101.5, 101.6, 104.0):
            now_s = began_s
            calls += store(coalescer, b"%.1f" % began_s)
            await turns()
        for *_, answer in writer.commands[:2]:
            answer.set_result(1)
        await turns()
        assert writer.fields[4:] == [[b"101.0", b"101.5"], [b"101.6"]]
        assert [timeout_s for _, timeout_s, _ in writer.commands[4:]] == pytest.approx([2.0, 2.6])
        for call in calls:
            call.cancel()

    gather(work)


def test_a_command_ends_somewhere() -> None:
    """After a MiB, about; then there is another one."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        calls = [
            asyncio.create_task(coalescer.store(b"%d" % number, bytes(MAX_BATCH_BYTES // 2))) for number in range(5)
        ]
        await turns()
        assert writer.fields == [[b"0", b"1"], [b"2", b"3"], [b"4"]]
        for call in calls:
            call.cancel()

    gather(work)


def test_a_thousand_tasks_set_one_key_each(node: Node) -> None:
    """All of it is there when they return, large values too; and each hears of what is wrong with the dict."""

    async def work() -> None:
        settings = aio.ReplicatedDict(node, "thousand", str)
        large = "x" * (MAX_BATCH_BYTES + 1)
        await asyncio.gather(
            *(settings.set(str(number), large if number == 500 else str(number)) for number in range(1000))
        )
        assert await settings.copy() == {str(number): large if number == 500 else str(number) for number in range(1000)}
        await node.async_client.set("no dict", "text")
        wrong = aio.ReplicatedDict(node, "no dict")
        told = await asyncio.gather(*(wrong.set(str(number), number) for number in range(10)), return_exceptions=True)
        assert [type(one) for one in told] == [raftkv.ReplyError] * 10
        assert {one.code for one in told if isinstance(one, raftkv.ReplyError)} == {"WRONGTYPE"}

    asyncio.run(work())


def test_an_object_goes_on_in_the_next_event_loop(node: Node) -> None:
    """Also where the last one has ended in the middle of a command, and by a client, which goes on there too."""
    settings = aio.ReplicatedDict(raftkv.connect_async(node.url), "loops", int)

    async def leave() -> None:
        others = [asyncio.create_task(settings.set(str(number), number)) for number in range(9)]
        await asyncio.sleep(0)
        assert not any(other.done() for other in others)

    async def store() -> int | None:
        await asyncio.wait_for(settings.set("last", 1), 30)
        return await settings.get("last")

    asyncio.run(leave())
    assert asyncio.run(store()) == 1


def test_a_loop_that_was_closed_in_the_middle_keeps_nobody_apart(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A cancelled command in a closed event loop never completes, but writes in the next loop are still combined."""
    settings = aio.ReplicatedDict(node, "abandoned", int)

    async def command() -> None:
        settings._orphans.add(asyncio.current_task())  # type: ignore[arg-type]  # it is one

    async def note(coalescer: WriteCoalescer, field: bytes, stored: bytes) -> None:
        together.append(field)

    asyncio.run(command())
    together: list[bytes] = []
    monkeypatch.setattr(WriteCoalescer, "store", note)
    asyncio.run(settings.set("a", 2))
    assert together == [b"a"]


def test_a_call_that_timed_out_in_the_queue_stores_nothing() -> None:
    """It is too late to ask for anything whose outcome would not be known in time."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        now_s = 100.0
        coalescer.clock = lambda: now_s
        others = await occupy(coalescer)
        [call] = store(coalescer, b"late")
        await turns()
        now_s += TIMEOUT_S
        writer.commands[0][2].set_result(1)
        await turns()
        assert len(writer.commands) == 4
        with pytest.raises(Busy, match="did not happen"):
            await call
        for other in others[1:]:
            other.cancel()

    gather(work)


def test_a_command_that_nobody_waits_for_is_given_up() -> None:
    """As a call that a task makes alone: what it was to store would come after what the program has stored since."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        calls = store(coalescer, b"1", b"2", b"3")
        await turns()
        [(*_, answer)] = writer.commands
        for call in (calls[2], calls[0]):
            call.cancel()
            await turns()
            assert not answer.cancelled(), "one waits yet"
        calls[1].cancel()
        await turns()
        assert answer.cancelled()
        again = store(coalescer, b"4")
        await turns()
        writer.commands[1][2].set_result(1)
        await again[0]

    gather(work)


def test_a_rejected_write_does_not_fail_the_others(node: Node) -> None:

    async def work() -> None:
        settings = aio.ReplicatedDict(node, "too long", int)
        keys = "a", "x" * 1_100_000, "b"
        told = await asyncio.gather(*(settings.set(key, 1) for key in keys), return_exceptions=True)
        assert [type(one) for one in told] == [type(None), raftkv.ReplyError, type(None)]
        assert await settings.copy() == {"a": 1, "b": 1}

    asyncio.run(work())


def test_last_write_of_a_field_wins() -> None:
    """A field goes with one command at a time, in the order of the calls, also when the first one was cancelled; others need not wait."""

    async def work(writer: Writer, coalescer: WriteCoalescer) -> None:
        calls = store(coalescer, b"1", b"2")
        await turns()
        calls[0].cancel()
        await turns()
        calls += store(coalescer, b"3", b"1", b"1")
        await turns()
        assert writer.fields == [[b"1", b"2"], [b"3"]], "two at a time"
        writer.commands[0][2].set_result(2)
        await turns()
        assert writer.fields[2:] == [[b"1", b"1"]]
        for *_, answer in writer.commands[1:]:
            answer.set_result(1)
        await asyncio.gather(*calls[1:])

    gather(work)


def test_alternating_event_loops_keep_their_write_order(node: Node) -> None:
    """Each has its own commands under way, which it remembers while another thread's loop stores something."""
    settings = aio.ReplicatedDict(node, "two loops", int)
    with asyncio.Runner() as one, asyncio.Runner() as other:
        one.run(settings.set("a", 1))
        [(_, first)] = settings._coalescers.values()
        other.run(settings.set("a", 2))
        one.run(settings.set("a", 3))
        assert settings._coalescers[one.get_loop()][1] is first
        assert other.run(settings.get("a")) == 3
        assert len(settings._coalescers) == 2
    asyncio.run(settings.within(20).set("a", 4))
    asyncio.run(settings.set("a", 5))
    assert len(settings._coalescers) == 1
