"""While a client leaves replies unread, its input is buffered and not executed."""

import asyncio

import pytest

from raftkv.codec.resp import RequestParser
from raftkv.server.clients.client_connection import IN_THE_WAY_SECONDS, OUTPUT_BYTES, STALLED_SECONDS
from tests.server.clients.listeners import attach, bulk, echo, make, request
from tests.server.clients.sink import Sink


@pytest.mark.long
def test_a_client_may_send_everything_before_it_reads() -> None:
    """A pipeline of any length is taken from it while its replies wait, and executed when it reads: else it and the node would wait for
    each other."""

    async def main() -> None:
        sink = Sink()
        server = make(sink)
        client, wire = attach(server)
        words = [b"%d" % number for number in range(200_000)]
        data = b"".join(request(b"ECHO", word) for word in words)
        client.pause_writing()
        client.data_received(data[:100])
        await asyncio.sleep(0)
        assert sink.full_ones == {1}
        asked = sink.asked
        for start in range(100, len(data), 60_000):
            assert wire.reading
            client.data_received(data[start : start + 60_000])
            await asyncio.sleep(0)
        assert sink.asked == asked
        client.resume_writing()
        for _ in range(len(words) // 500):
            await asyncio.sleep(0)
        assert b"".join(wire.writes) == b"".join(map(bulk, words))
        assert (client.input_bytes, wire.reading, sink.full_ones) == (0, True, set())

    asyncio.run(main())


def test_buffered_requests_leave_memory_for_other_clients() -> None:
    """No client may have more kept than there is room left; when others have gone, it may send more."""

    async def main() -> None:
        server = make(Sink(), max_request_bytes=1 << 20, max_bytes_in_flight=3 << 20)
        pairs = [attach(server) for _ in range(2)]
        for client, _ in pairs:
            client.pause_writing()
        kept = []
        for client, wire in pairs:
            while wire.reading:
                client.data_received(bytes(1 << 16))
                assert not wire.reading  # others have their turn
                await asyncio.sleep(0)
            kept.append(client.input_bytes)
        assert kept == [3 << 19, 3 << 18]
        (first, _), (second, wire) = pairs
        second.sweep(server.time())
        assert not wire.reading
        first.connection_lost(None)
        second.sweep(server.time())
        assert wire.reading

    asyncio.run(main())


def test_the_router_is_notified_of_full_output() -> None:
    """A client is full when a long reply has been made for it, and no longer when it has left."""

    async def main() -> None:
        sink = Sink(None)
        client, _ = attach(make(sink))
        client.data_received(request(b"ECHO", b"x") * 2)
        sink.release(1, 1, lambda _: bytes(OUTPUT_BYTES))
        assert sink.full_ones == {1}
        await asyncio.sleep(0)
        assert not sink.full_ones
        sink.release(1, 1, echo)
        assert not sink.full_ones

    asyncio.run(main())


def test_a_client_that_reads_without_end_is_not_stalled() -> None:
    """What counts is whether it takes something, not whether less waits than before."""

    async def main() -> None:
        sink = Sink(lambda _: bytes(1000))
        client, wire = attach(make(sink))
        now = 1000.0
        for minute in range(5):
            client.data_received(request(b"GET", b"k"))
            await asyncio.sleep(0)
            wire.unsent = 10 + minute
            client.sweep(now)
            now += STALLED_SECONDS + 1
        assert not wire.closing
        client.sweep(now)
        assert wire.closing

    asyncio.run(main())


@pytest.mark.long
def test_requests_in_flight_leave_room_for_others() -> None:
    """However many clients wait for long pipelines, another one is served."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink, max_commands_in_flight=1000, max_commands_per_connection=1000)
        pairs = [attach(server) for _ in range(8)]
        for client, _ in pairs:
            client.data_received(request(b"ECHO", b"x") * 1000)
        for _ in range(10):
            await asyncio.sleep(0)
        waiting = [len(requests) for requests in sink.waiting.values()]
        assert sum(waiting) < 1000
        assert min(waiting) > 0
        for _ in range(10_000):
            for number in sink.waiting:
                sink.release(number, 1, echo)
            await asyncio.sleep(0)
            if sink.asked == 8_000:
                break
        for number in sink.waiting:
            sink.release(number, 1000, echo)
        await asyncio.sleep(0)
        assert all(b"".join(wire.writes) == bulk(b"x") * 1000 for _, wire in pairs)
        for client, _ in pairs:
            client.connection_lost(None)
        assert sink.overload.commands == 0

    asyncio.run(main())


def test_popped_values_are_kept_until_the_client_reads_them():
    """Neither the output limit, a long stall nor a published message makes the node drop replies that carry popped values."""

    async def main():
        sink = Sink(None)
        sink.popping = True
        server = make(sink, max_output_bytes=1 << 20)
        client, wire = attach(server)
        client.data_received(request(b"LPOP", b"q") * 10)
        for _ in range(10):
            sink.release(1, 1, lambda _: bytes(1 << 20))
        server.reply(1, [b"message"], 3, False, 1)
        await asyncio.sleep(0)
        wire.unsent = 10 << 20
        for minutes in range(3):
            client.sweep(minutes * (STALLED_SECONDS + 1))
        assert not wire.closing
        assert sum(map(len, wire.writes)) >> 20 == 10

    asyncio.run(main())


def test_a_bug_in_the_protocol_parser_ends_only_its_connection(monkeypatch):
    """Requests that were submitted before it are still answered."""

    async def main():
        sink = Sink(None)
        client, wire = attach(make(sink))
        client.data_received(request(b"ECHO", b"x") * 2)
        monkeypatch.setattr(RequestParser, "feed", lambda *args: 1 // 0)
        client.data_received(request(b"ECHO", b"y"))
        sink.release(1, 2, echo)
        await asyncio.sleep(0)
        assert (b"".join(wire.writes), wire.closing) == (bulk(b"x") * 2, True)

    asyncio.run(main())


@pytest.mark.parametrize("others_wait", [False, True])
@pytest.mark.parametrize("has_popped", [False, True])
def test_paused_readers_hold_the_reply_budget_until_they_read_or_are_in_the_way(others_wait, has_popped):
    async def main() -> None:
        sink = Sink()
        server, budget = make(sink), sink.reply_budget
        (reader, reader_wire), (stalled, stalled_wire) = pairs = [attach(server) for _ in range(2)]
        for client, wire in pairs:
            client.try_fast_reply(b"reply", 2)
            wire.unsent = 30 << 20
            client.pause_writing()
        assert budget.is_tight
        budget.has_readers, sink.popping = others_wait, has_popped
        for now in (0, IN_THE_WAY_SECONDS + 1):
            stalled.sweep(now)
        assert stalled_wire.closing == (others_wait and not has_popped)
        assert budget.is_tight == (not (others_wait and has_popped))
        reader_wire.unsent = 0
        reader.resume_writing()
        await asyncio.sleep(0)
        assert not budget.is_tight
        stalled.connection_lost(None)
        assert not budget.is_in_the_way(stalled.id)

    asyncio.run(main())


@pytest.mark.parametrize(("unsent", "is_answered"), [(0, True), (1, True), (0, False)])
def test_a_client_counts_as_popping_only_until_its_replies_have_left(unsent, is_answered):
    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        client, wire = attach(server)
        client.data_received(request(b"LPOP", b"q") * 2)
        (window := sink.connections[client.id].reply_window).add()
        sink.release(client.id, 1 + is_answered, echo)
        server.flush()
        wire.unsent = unsent
        client.sweep(0)
        assert window.used == (unsent or not is_answered)

    asyncio.run(main())
