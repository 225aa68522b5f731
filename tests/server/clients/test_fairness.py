"""Clients with long pipelines or values do not starve clients with single requests."""

import asyncio
import socket

import pytest

from raftkv.codec.resp import SKIPPED
from raftkv.node.router.overload.limits import (
    GUARANTEED_REQUESTS,
    INPUT_BYTES_PER_ITERATION,
    REQUESTS_PER_ITERATION,
    SKIPPED_BYTES_DISCOUNT,
)
from tests.server.clients.listeners import attach, make, request, start
from tests.server.clients.sink import Sink
from tests.server.conftest import Run

PIPELINE = request(b"ECHO", b"x") * 1_000
LONG = request(b"SET", b"key", bytes(INPUT_BYTES_PER_ITERATION))
PIECE = 1 << 16


@pytest.mark.long
def test_an_iteration_takes_little_of_many_long_pipelines() -> None:
    """However many clients send thousands of requests, a turn takes about as many as of a few, and one request of another is among them."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        many = [attach(server)[0] for _ in range(100)]
        server.flush()
        for client in many:
            client.data_received(PIPELINE)
        attach(server)[0].data_received(request(b"GET", b"one"))
        assert sink.asked <= REQUESTS_PER_ITERATION + len(many) * GUARANTEED_REQUESTS
        assert sink.waiting[101] == [[b"GET", b"one"]]
        before = sink.asked
        server.flush()
        assert 0 < sink.asked - before <= REQUESTS_PER_ITERATION + 1_000
        for _ in range(100):
            await asyncio.sleep(0)
        assert sink.asked == 100 * 1_000 + 1

    asyncio.run(main())


def test_a_busy_router_is_given_little_more() -> None:
    """While the router has as much to do as it can, long pipelines wait, and short ones do not. They go on when it has done some."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        sink.saturated = True
        server.flush()
        clients = [attach(server)[0] for _ in range(2)]
        clients[0].data_received(PIPELINE)
        for _ in range(10):
            await asyncio.sleep(0)
        clients[1].data_received(request(b"GET", b"one"))
        assert 0 < len(sink.waiting[1]) <= GUARANTEED_REQUESTS
        assert sink.waiting[2] == [[b"GET", b"one"]]
        sink.saturated = False
        sink.release(2, 1, lambda _: b"")
        for _ in range(10):
            await asyncio.sleep(0)
        assert len(sink.waiting[1]) == 1_000

    asyncio.run(main())


def test_a_saturated_router_starves_no_client() -> None:
    """Many who ask for little, or a few who write much, may have enough under way at any time. A client that has sent more than was taken at once
    goes on all the same, a little whenever somebody is answered."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        sink.saturated = True
        server.flush()
        patient, busy = attach(server)[0], attach(server)[0]
        patient.data_received(PIPELINE)
        for _ in range(1_000 // GUARANTEED_REQUESTS):
            busy.data_received(request(b"SET", b"key", bytes(1_000)))
            sink.release(2, 1, lambda _: b"")
            await asyncio.sleep(0)
        assert len(sink.waiting[1]) == 1_000

    asyncio.run(main())


def test_all_who_wait_are_accepted_together(run: Run) -> None:
    """Not one in each iteration of the event loop, which takes long when the node is busy."""

    async def main() -> None:
        server, address = await start(Sink())
        waiting = [socket.create_connection((address.host, address.port)) for _ in range(100)]
        iterations = 0
        while server.connected < len(waiting):
            await asyncio.sleep(0)
            iterations += 1
        assert iterations < 10
        for connection in waiting:
            connection.close()
        await server.close()

    run(main())


def test_long_requests_are_taken_singly_when_the_budget_is_used_up() -> None:
    """Thousands of clients who send many long values would fill the node with the few that are always taken of short ones."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        sink.saturated = True
        server.flush()
        attach(server)[0].data_received(request(b"SET", b"key", bytes(10_000)) * 20)
        assert sink.asked == 1

    asyncio.run(main())


def test_a_throttled_client_that_disconnects_frees_its_budget() -> None:
    """Nothing is taken from a client who has gone."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        sink.saturated = True
        server.flush()
        client, wire = attach(server)
        client.data_received(PIPELINE)
        await asyncio.sleep(0)
        wire.abort()
        client.connection_lost(None)
        sink.saturated = False
        server.flush()
        assert sink.overload.commands == 0

    asyncio.run(main())


def test_clients_with_long_values_resume_in_order() -> None:
    """One in each iteration, in their order, also when those before them send nothing more. Who sends little is read meanwhile."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        senders = [attach(server) for _ in range(5)]
        for client, _ in senders:
            client.data_received(LONG[:PIECE])
        modest, modest_wire = attach(server)
        modest.data_received(request(b"GET", b"one") * 2)
        assert (sink.asked, modest_wire.reading) == (2, True)
        for turns in range(1, 6):
            assert [wire.reading for _, wire in senders] == [True] * turns + [False] * (5 - turns)
            await asyncio.sleep(0)

    asyncio.run(main())


def test_a_grant_lasts_to_the_end_of_a_value() -> None:
    """And no longer: for the next one the client waits."""

    async def main() -> None:
        sink = Sink(lambda _: b"")
        server = make(sink)
        client, wire = attach(server)
        for begin in range(0, len(LONG), PIECE):
            assert wire.reading
            client.data_received(LONG[begin : begin + PIECE])
        server.flush()
        assert (sink.asked, wire.reading) == (1, True)
        client.data_received(LONG[:PIECE])
        server.flush()
        assert not wire.reading

    asyncio.run(main())


def test_refused_requests_are_read_sooner_than_queued_ones() -> None:
    """For what is taken waits behind it. That too is bounded in each iteration, and nothing of it is held."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        clients = [attach(server)[0] for _ in range(2 * SKIPPED_BYTES_DISCOUNT)]
        unwanted = request(b"UNWANTED", bytes(INPUT_BYTES_PER_ITERATION))
        for client in clients:
            client.data_received(unwanted[:INPUT_BYTES_PER_ITERATION])
        assert [client.throttled for client in clients] == [False] * SKIPPED_BYTES_DISCOUNT + [
            True
        ] * SKIPPED_BYTES_DISCOUNT
        assert max(client.input_bytes for client in clients) == 1
        clients[0].data_received(unwanted[INPUT_BYTES_PER_ITERATION:] + request(b"GET", b"one"))
        assert sink.waiting[1] == [SKIPPED, [b"GET", b"one"]]

    asyncio.run(main())
