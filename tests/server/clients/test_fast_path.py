"""The server's fast path for single requests keeps the guarantees of the general path."""

import asyncio

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftkv.codec.resp import encode_reply
from tests.scale import scaled
from tests.server.clients.listeners import LONG, attach, bulk, echo, make, request
from tests.server.clients.sink import Sink

steps = st.lists(
    st.one_of(
        st.tuples(st.just("ask"), st.integers(0, 3)),
        st.tuples(st.just("ask"), st.sampled_from([1100, 5000])),
        st.tuples(st.just("begin"), st.integers(1, 30)),
        st.tuples(st.just("reply"), st.integers(1, 4)),
        st.tuples(st.just("iterate"), st.just(0)),
        st.tuples(st.just("full"), st.just(0)),
        st.tuples(st.just("room"), st.just(0)),
        st.tuples(st.just("sweep"), st.just(0)),
    ),
    max_size=40,
)


@pytest.mark.long
@settings(max_examples=scaled(300), deadline=None)
@given(steps, st.integers(1, 5), st.integers(1, 12), st.booleans(), st.booleans())
@example([("ask", 1), ("ask", 1), ("reply", 1)], 3, 12, False, False)
@example([("ask", 1), ("sweep", 0), ("reply", 1)], 1, 12, False, False)
@example([("ask", 1)], 3, 12, True, False)
def test_nothing_is_lost_or_counted_twice(
    schedule: list[tuple[str, int]], most: int, most_of_all: int, half_close: bool, gathered: bool
) -> None:
    """Whole requests and parts of them arrive in any order with replies, and are handed over at once, or `gathered` until the next turn:
    the bounds hold, and at the end nothing is counted any more."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink, max_commands_per_connection=most, max_commands_in_flight=most_of_all)
        if gathered:
            server.arrived = lambda: None
        client, wire = attach(server)
        wanted = rest = b""
        full = False
        for kind, number in [*schedule, ("room", 0), ("iterate", 0)]:
            if kind in ("ask", "begin") and wire.reading:
                if not rest:
                    rest = request(b"ECHO", b"x" * number)
                    wanted += bulk(b"x" * number)
                size = number if kind == "begin" else len(rest)
                client.data_received(rest[:size])
                rest = rest[size:]
            elif kind == "reply" and sink.waiting[1]:
                sink.release(1, min(number, len(sink.waiting[1])), echo)
            elif kind == "iterate":
                server.submit_inbox()
                await asyncio.sleep(0)
            elif kind in ("full", "room") and full != (kind == "full"):
                full = not full
                (client.pause_writing if full else client.resume_writing)()
            elif kind == "sweep":
                client.sweep(client.opened)
            assert len(sink.waiting[1]) + len(server.inbox) <= min(most, most_of_all)
        if rest:
            client.data_received(rest)
        if half_close:
            client.eof_received()
        server.submit_inbox()
        while sink.waiting[1] or client.input_bytes:
            sink.release(1, 1, echo)
            for _ in range(3):
                await asyncio.sleep(0)
        await asyncio.sleep(0)
        assert b"".join(wire.writes) == wanted
        assert (sink.overload.commands, sink.overload.bytes) == (0, 0)
        assert wire.closing if half_close else wire.reading

    asyncio.run(main())


def test_they_are_bounded_too() -> None:
    """Requests sent one by one have the same in-flight limit as a pipeline."""

    async def main() -> None:
        sink = Sink(None)
        client, wire = attach(make(sink, max_commands_per_connection=1))
        client.data_received(request(b"ECHO", b"1"))
        client.data_received(request(b"ECHO", b"2"))
        assert sink.waiting[1] == [[b"ECHO", b"1"]]
        assert not wire.reading

    asyncio.run(main())


def test_a_reply_does_not_overtake_those_that_have_not_left() -> None:
    """Replies that leave at the end of the turn leave before that to a request which has come by itself since they were made."""

    async def main() -> None:
        sink = Sink(None)
        client, wire = attach(make(sink))
        client.data_received(request(b"ECHO", b"1") + request(b"ECHO", b"2"))
        sink.release(1, 2, echo)
        client.data_received(request(b"ECHO", b"3"))
        sink.release(1, 1, echo)
        await asyncio.sleep(0)
        assert b"".join(wire.writes) == bulk(b"1") + bulk(b"2") + bulk(b"3")

    asyncio.run(main())


def test_a_reply_does_not_overtake_what_leaves_in_pieces() -> None:
    """A reply waits until a long push has been sent completely."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        client, wire = attach(server)
        client.data_received(request(b"ECHO", b"1"))
        server.reply(1, [LONG], 2, close=False, pushes=1)
        await asyncio.sleep(0)
        sink.release(1, 1, echo)
        for _ in range(10):
            await asyncio.sleep(0)
        assert b"".join(wire.writes) == encode_reply(LONG, 2) + bulk(b"1")

    asyncio.run(main())


def test_a_request_is_submitted_before_the_half_close() -> None:
    """The end of what a client sends comes behind what it has sent."""

    async def main() -> None:
        sink = Sink()
        server = make(sink)
        server.arrived = lambda: None
        client, _ = attach(server)
        client.data_received(request(b"PING"))
        client.eof_received()
        assert sink.journal.events == [("open", 1), ("submit", 1, 1), ("ended", 1)]

    asyncio.run(main())


@pytest.mark.parametrize("requests", [1, 2])
def test_a_failed_reply_disconnects_the_client(monkeypatch: pytest.MonkeyPatch, requests: int) -> None:
    """A reply that cannot be encoded ends the connection: its client does not wait for ever."""

    def fail(*_: object) -> bytes:
        raise MemoryError

    async def main() -> None:
        sink = Sink(None)
        client, wire = attach(make(sink))
        client.data_received(request(b"PING") * requests)
        monkeypatch.setattr("raftkv.server.clients.client_connection.encode_reply", fail)
        monkeypatch.setattr("raftkv.server.clients.client_connection.encode_replies", fail)
        with pytest.raises(MemoryError):
            sink.release(1, requests, echo)
        assert wire.closing

    asyncio.run(main())


def test_a_node_that_has_failed_is_asked_for_nothing_more() -> None:
    """Queued clients are disconnected, because their requests would fail too."""

    class Fails(Sink):
        fails = False

        def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
            if self.fails:
                raise OSError("the disk")
            super().submit(connection_id, requests, now_ms)

    async def main() -> None:
        sink = Fails()
        server = make(sink)
        pairs = [attach(server) for _ in range(3)]
        for client, _ in pairs:
            client.data_received(request(b"PING") * 5000)
        server.flush()
        sink.fails = True
        for client, _ in pairs:
            asyncio.get_running_loop().call_later(0.01, client.connection_lost, None)
        await server.close()
        assert all(wire.closing for _, wire in pairs)

    asyncio.run(main())


@pytest.mark.parametrize("begun", [b"*2\r\n", b"*2\r\n$14\r\n"])
def test_a_part_of_a_request_is_not_one(begun: bytes) -> None:
    """Not even when it arrives by itself and looks like one, and nothing of the request but its first lines has come."""

    async def main() -> None:
        sink = Sink()
        client, _ = attach(make(sink))
        client.data_received(begun)
        client.data_received(request(b"PING"))
        assert sink.asked == 0

    asyncio.run(main())


def test_both_paths_count_the_input_that_precedes_a_request() -> None:
    """A stopping node uses it to recognize the rest of a long pipeline."""

    async def main() -> None:
        sink = Sink(None)
        client, _ = attach(make(sink))
        one = request(b"ECHO", b"x")
        client.data_received(one)
        client.data_received(one * 2)
        for answered in (3, 1):
            sink.release(1, answered, echo)
            client.data_received(one)
            assert client.preceding_bytes == answered * len(one)

    asyncio.run(main())
