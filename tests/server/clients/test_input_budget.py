"""Long requests wait in their sockets while memory is short, and half-read ones cannot deadlock."""

import asyncio
import tracemalloc

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.replies import OK
from raftkv.node.router.consistency import Ack, Safety
from raftkv.node.router.frontend.stopping import STOPPING
from raftkv.node.router.overload.limits import IDLE_SWEEPS
from raftkv.server.clients.client_connection import INPUT_LIMIT_REACHED
from tests.server.clients.listeners import attach, make, request
from tests.server.clients.sink import Sink

BUDGET = 1 << 20
READ = 100_000
LONG = request(b"SET", b"k", bytes(600_000))


class Senders:
    """Clients that send their streams as fast as the node reads them."""

    def __init__(self, *streams):
        self.sink = Sink(None)
        self.server = make(self.sink, max_bytes_in_flight=BUDGET)
        self.clients, self.wires = zip(*[attach(self.server) for _ in streams], strict=True)
        self.streams = list(map(memoryview, streams))

    async def send(self):
        for _ in range(12):
            for number, (client, wire) in enumerate(zip(self.clients, self.wires, strict=True)):
                if wire.reading and (stream := self.streams[number]):
                    self.streams[number] = stream[READ:]
                    client.data_received(bytes(stream[:READ]))
            await asyncio.sleep(0)

    def answer(self):
        for number, waiting in self.sink.waiting.items():
            if waiting:
                self.sink.release(number, len(waiting), lambda _: OK)

    async def pass_seconds(self, seconds):
        for _ in range(seconds):
            self.server._sweep()
            self.server._sweeper.cancel()  # it would repeat in real time
            await self.send()

    @property
    def received(self):
        return [b"".join(wire.writes) for wire in self.wires]


def test_half_read_requests_that_fill_the_budget_all_complete():
    """The node holds little more than one socket read of each."""

    async def main():
        senders = Senders(*[LONG] * 16)
        for _ in range(16):
            await senders.send()
            held = senders.sink.overload.bytes + sum(client.input_bytes for client in senders.clients)
            assert held <= 2 * BUDGET + 16 * READ
            senders.answer()
        await senders.send()
        assert senders.received == [b"+OK\r\n"] * 16

    asyncio.run(main())


def test_paused_clients_stay_connected_and_short_requests_overtake_them():
    """The router answers nothing for a long time."""

    async def main():
        senders = Senders(*[LONG] * 16)
        await senders.pass_seconds(2 * IDLE_SWEEPS)
        assert senders.sink.asked == 1
        assert len(senders.sink.held) == 15
        assert not any(client.stopped for client in senders.clients)
        client, _ = attach(senders.server)
        short = request(b"SET", b"k", bytes(5_000))
        client.data_received(short[:100])
        client.data_received(short[100:])
        assert senders.sink.asked == 2

    asyncio.run(main())


def test_a_client_that_stops_sending_is_evicted_if_others_need_its_memory():
    """The others then continue."""

    async def main():
        senders = Senders(LONG[:-1], LONG, LONG, LONG)
        for _ in range(2 * IDLE_SWEEPS):
            await senders.pass_seconds(1)
            senders.answer()
        assert senders.received == [encode_reply(INPUT_LIMIT_REACHED, 2), *[b"+OK\r\n"] * 3]
        assert [wire.closing for wire in senders.wires] == [True, False, False, False]

    asyncio.run(main())


def test_a_client_may_pause_within_a_request_while_there_is_memory():
    """No other client waits for it."""

    async def main():
        senders = Senders(LONG[:-1])
        await senders.pass_seconds(2 * IDLE_SWEEPS)
        senders.clients[0].data_received(LONG[-1:])
        assert senders.sink.asked == 1

    asyncio.run(main())


def test_an_eviction_error_is_not_taken_for_a_reply():
    """A client with an unanswered request gets no error, and no later reply. Earlier replies are sent first."""

    async def main():
        senders = Senders(*[request(b"INCR", b"k") + LONG[:READ]] * 2)
        await senders.send()
        senders.sink.release(2, 1, lambda _: 1)
        for client in senders.clients:
            client.evict()
        senders.answer()
        await senders.send()
        assert senders.received == [b"", b":1\r\n" + encode_reply(INPUT_LIMIT_REACHED, 2)]
        assert all(wire.closing for wire in senders.wires)

    asyncio.run(main())


def test_a_client_that_reads_no_replies_does_not_stay_paused():
    """Every later long request would queue after it, and those in a session would be refused."""

    async def main():
        senders = Senders(LONG, LONG, LONG)
        await senders.send()
        assert senders.clients[2] in senders.server.input_budget.paused
        senders.streams[2] = b""
        senders.clients[2].pause_writing()
        for _ in range(3):
            senders.answer()
            await senders.send()
        assert not senders.server.input_budget.paused

    asyncio.run(main())


def test_a_session_write_does_not_wait_for_the_backlog():
    """The router decides on it at once, so its client gets a definite error before its own timeout."""

    async def main():
        senders = Senders(LONG, b"", b"", b"")
        await senders.send()
        senders.streams[1:] = LONG, LONG, request(b"RAFTKV.ONCE", bytes(200_000))
        await senders.send()
        assert [len(senders.sink.waiting[number]) for number in (3, 4)] == [0, 1]

    asyncio.run(main())


@pytest.mark.parametrize(
    ("name", "ack", "submitted"),
    [(b"SET", Ack.LEADER, 1), (b"PUBLISH", Ack.QUORUM, 1), (b"MGET", Ack.QUORUM, 1), (b"RPUSH", Ack.LEADER, 0)],
)
def test_what_overtakes_the_backlog_outside_a_session(name, ack, submitted):
    """raftkv's clients would time out, and report a write or a message as uncertain."""

    async def main():
        senders = Senders(LONG, b"", b"", b"")
        await senders.send()
        senders.sink.connections[4].safety = Safety(ack)
        senders.streams[1:] = LONG, LONG, request(name, b"k", bytes(400_000))
        await senders.send()
        assert len(senders.sink.waiting[4]) == submitted

    asyncio.run(main())


def test_idle_clients_do_not_keep_the_budget_exceeded():
    """No client is paused, but every long session write would be refused."""

    async def main():
        senders = Senders(LONG[:-1], b"", b"")
        await senders.send()
        senders.streams[1] = LONG[:-1]
        await senders.pass_seconds(2 * IDLE_SWEEPS)
        assert not senders.server.input_budget.must_wait(senders.clients[2], overtakes=True)

    asyncio.run(main())


def test_a_client_that_disconnects_passes_its_overdraft_on():
    """Its socket stays open, because its pop is unanswered."""

    async def main():
        senders = Senders(request(b"LPOP", bytes(200_000)) + LONG[: 2 * READ], b"")
        await senders.send()
        senders.clients[0].eof_received()
        senders.streams[1] = LONG
        await senders.pass_seconds(2 * IDLE_SWEEPS)
        assert len(senders.sink.waiting[2]) == 1

    asyncio.run(main())


def test_a_smaller_write_overtakes_paused_ones():
    """It arrives in several socket reads. The next one waits until the express lane has room."""

    async def main():
        senders = Senders(*[LONG] * 4, b"", b"")
        await senders.send()
        senders.streams[4:] = [request(b"SET", b"k", bytes(250_000))] * 2
        await senders.send()
        assert [len(senders.sink.waiting[number]) for number in (4, 5, 6)] == [0, 1, 0]
        senders.sink.release(5, 1, lambda _: OK)
        await senders.send()
        assert [len(senders.sink.waiting[number]) for number in (4, 6)] == [0, 1]

    asyncio.run(main())


def test_the_newest_request_is_read_first_while_clients_time_out():
    """The rest of its pipeline is not, and a client that was overtaken loses its write if it has hung up."""

    async def main():
        senders = Senders(*[LONG] * 4, 2 * LONG)
        await senders.send()
        departures = senders.sink.departures
        departures.newest_first = True
        await senders.pass_seconds(1)
        assert [len(senders.sink.waiting[number]) for number in (3, 4, 5)] == [0, 0, 1]
        senders.sink.release(5, 1, lambda _: OK)
        await senders.send()
        assert [len(senders.sink.waiting[number]) for number in (3, 4, 5)] == [0, 1, 0]
        assert not departures.drops(4)
        senders.clients[3].eof_received()
        assert departures.drops(4)

    asyncio.run(main())


def test_a_stopping_node_answers_paused_and_incomplete_requests():
    async def main():
        senders = Senders(LONG, LONG, LONG, LONG[:10])
        await senders.send()
        senders.server.begin_drain()
        for _ in range(2):
            await senders.send()
        assert senders.sink.asked == 3
        senders.answer()
        await senders.server.finish_input()
        await senders.send()
        assert senders.received == [b"+OK\r\n"] * 3 + [encode_reply(STOPPING, 2)]

    asyncio.run(main())


@pytest.mark.parametrize("has_unread_replies", [False, True])
def test_the_input_of_a_lost_connection_is_freed_without_a_garbage_collection(has_unread_replies):
    async def main() -> None:
        client, _ = attach(make(Sink()))
        if has_unread_replies:
            client.pause_writing()
        tracemalloc.start()
        try:
            client.data_received(request(b"ECHO", bytes(1 << 20))[:-10])
            before, _ = tracemalloc.get_traced_memory()
            client.connection_lost(None)
            assert before - tracemalloc.get_traced_memory()[0] > 1_000_000
        finally:
            tracemalloc.stop()

    asyncio.run(main())
