"""Long replies are encoded in chunks, delay no other client, and are complete when the connection ends."""

import asyncio

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.codec.resp_chunked import ChunkedEncoder
from raftkv.kv.replies import Pushes
from tests.server.clients.listeners import LONG, attach, bulk, echo, make, request
from tests.server.clients.sink import Sink


def test_a_long_reply_keeps_nobody_else_waiting() -> None:
    """A long reply leaves in pieces, and what is answered meanwhile leaves between them; what the same client asked for behind it, after
    it."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        (client, wire), (other, other_wire) = attach(server), attach(server)
        client.data_received(request(b"LRANGE") + request(b"ECHO", b"x"))
        sink.release(1, 1, lambda _: LONG)
        sink.release(1, 1, echo)
        for turn in range(1, 4):
            other.data_received(request(b"ECHO", b"y"))
            sink.release(2, 1, echo)
            await asyncio.sleep(0)
            assert (len(wire.writes), len(other_wire.writes)) == (turn, turn)
        for _ in range(10):
            await asyncio.sleep(0)
        assert b"".join(wire.writes) == encode_reply(LONG, 2) + bulk(b"x")
        assert max(map(len, wire.writes)) < len(encode_reply(LONG, 2)) / 2

    asyncio.run(main())


def test_a_long_reply_ends_also_where_messages_keep_coming() -> None:

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        client, _ = attach(server)
        client.data_received(request(b"LRANGE"))
        sink.release(1, 1, lambda _: LONG)
        for _ in range(20):
            server.reply(1, [Pushes([[b"message"]])], 3, False, 1)
            await asyncio.sleep(0)
        assert (client.owes_replies, sink.full_ones) == (False, set())

    asyncio.run(main())


@pytest.mark.parametrize("end", ["told", "client"])
def test_a_long_reply_is_whole_before_the_connection_ends(end: str) -> None:
    """A client that is disconnected with its last reply, or has said that it asks nothing more, gets all of a long reply first."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        client, wire = attach(server)
        client.data_received(request(b"LRANGE"))
        if end == "client":
            client.eof_received()
        sink.release(1, 1, lambda _: LONG, close=end == "told")
        for _ in range(10):
            await asyncio.sleep(0)
        assert b"".join(wire.writes) == encode_reply(LONG, 2)
        assert wire.closing

    asyncio.run(main())


def test_a_long_reply_is_whole_before_the_node_stops() -> None:
    """Closing the server sends what is left of it, in pieces too."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        client, wire = attach(server)
        client.data_received(request(b"LRANGE"))
        sink.release(1, 1, lambda _: LONG)
        await server.close(0.01)
        assert b"".join(wire.writes) == encode_reply(LONG, 2)
        assert wire.closing

    asyncio.run(main())


def test_a_reply_that_cannot_be_written_concerns_one_client(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is disconnected, and those who come after it in the same turn get their answers."""

    async def main() -> None:
        sink = Sink(None)
        server = make(sink)
        (client, wire), (other, other_wire) = attach(server), attach(server)
        client.data_received(request(b"LRANGE"))
        other.data_received(request(b"ECHO", b"y"))
        sink.release(1, 1, lambda _: LONG)
        monkeypatch.setattr(ChunkedEncoder, "take", lambda pieces: 1 // 0)
        sink.release(2, 1, echo)
        await asyncio.sleep(0)
        assert wire.closing
        assert other_wire.writes == [bulk(b"y")]

    asyncio.run(main())
