"""Output is charged for the memory that it takes, and a transport gets it only as the client reads."""

import asyncio
import functools

import pytest

from raftkv.codec.resp import encode_pieces, encode_replies
from raftkv.kv.replies import Pushes
from raftkv.node.router.overload.limits import REPLY_RESERVE_FACTOR
from raftkv.node.router.overload.reply_budget import ReplyBudget
from raftkv.server.clients.output_queue import SLICE_BYTES, OutputQueue, SharedPieces
from tests.server.clients.listeners import LONG, attach_narrow, bulk, make, request
from tests.server.clients.sink import Sink

MIB = 1 << 20
RESERVE = REPLY_RESERVE_FACTOR * MIB
EVERYTHING = 1 << 30


def on_a_loop(test):
    @functools.wraps(test)
    def run(**arguments):
        asyncio.run(test(**arguments))

    return run


@pytest.fixture
def sink():
    """A router with a reply budget of 1 MiB."""
    sink = Sink(None)
    sink.reply_budget = ReplyBudget(MIB)
    make(sink)
    return sink


def message(text, pattern=b"*"):
    return Pushes([(b"pmessage", pattern, b"channel", text)])


async def read_everything(wire):
    wire.read(EVERYTHING)
    for _ in range(10):
        await asyncio.sleep(0)
    return b"".join(wire.writes)


@pytest.mark.parametrize("sizes", [[1, 0, 2], [SLICE_BYTES, 1], [5, 3 * SLICE_BYTES + 1, 5], [SLICE_BYTES // 3] * 7])
@pytest.mark.parametrize("is_tls", [False, True])
def test_copies_are_bounded_and_the_writes_add_up_to_the_pieces(sizes, is_tls):
    queue, slices = OutputQueue(SharedPieces()), []
    queue.splits_pieces = is_tls
    pieces = [bytes([number]) * size for number, size in enumerate(sizes)]
    for piece in pieces:
        queue.append(piece)
    while queue.waiting_bytes:
        slices.append(queue.take())
        assert queue.held_bytes >= queue.waiting_bytes + len(slices[-1])
        queue.sent()
    assert (b"".join(slices), queue.held_bytes) == (b"".join(pieces), 0)
    assert all(not is_tls and each.obj in pieces for each in slices if len(each) > SLICE_BYTES)


@pytest.mark.parametrize(
    "reply",
    [bytes(MIB), [bytes(MIB)], [bytes(MIB), *[b"short"] * 20], [bytes(500)] * (MIB // 508 + 1)],
    ids=["string", "one", "many", "in bulk"],
)
@on_a_loop
async def test_a_reply_is_charged_in_full_until_its_last_byte_is_sent(sink, reply):
    wires = []
    for _ in range(2):
        client, wire = attach_narrow(sink.server, room=MIB)
        sink.server.reply(client.id, [reply], 2, False)
        wires.append(wire)
    assert sink.reply_budget.is_tight
    sink.server.flush()
    assert sink.reply_budget.is_tight
    assert await read_everything(wires[0]) == encode_replies([reply], 2)
    assert not sink.reply_budget.is_tight


def test_only_a_long_string_makes_a_piece_longer_than_a_slice():
    text = bytes(MIB)
    pushes = [*[message(bytes(2000))] * 300, message(text)]
    pieces = encode_pieces(pushes, 3, SLICE_BYTES)
    assert b"".join(pieces) == encode_replies(pushes, 3)
    assert [piece is text for piece in pieces if len(piece) > SLICE_BYTES] == [True]


@pytest.mark.parametrize("has_own_pattern", [False, True])
@on_a_loop
async def test_a_long_message_counts_once_for_all_subscribers(sink, has_own_pattern):
    server, text = sink.server, bytes(MIB)
    expected = {}
    for number in range(2 * REPLY_RESERVE_FACTOR):
        client, wire = attach_narrow(server)
        pushes, protocol = [message(text, b"%d" % (number * has_own_pattern))], 2 + number % 2
        server.reply(client.id, pushes, protocol, False, 1)
        expected[wire] = encode_replies(pushes, protocol)
    server.flush()
    assert MIB < server.pushes.size_bytes < 1.1 * MIB
    assert not sink.reply_budget.is_tight
    assert {wire: await read_everything(wire) for wire in expected} == expected
    assert (server.pushes.size_bytes, server.lagging) == (0, {})


@on_a_loop
async def test_short_messages_are_encoded_once_for_all_subscribers(sink):
    pushes = [message(bytes(1000)) for _ in range(200)]
    for _ in range(5):
        sink.server.reply(attach_narrow(sink.server)[0].id, list(pushes), 2, False, len(pushes))
    assert 200_000 < sink.server.pushes.size_bytes < 220_000


@on_a_loop
async def test_beyond_the_reserve_the_subscriber_that_has_stalled_longest_is_disconnected(sink):
    server = sink.server
    (reader, reader_wire), (stalled, stalled_wire), (last, last_wire) = (attach_narrow(server) for _ in range(3))
    for number, client in enumerate((reader, stalled)):
        server.reply(client.id, [message(bytes([number]) * (RESERVE // 3))], 2, False, 1)
    reader_wire.read(SLICE_BYTES)  # the header was all that the transport had
    server.flush()
    server.reply(last.id, [message(b"x" * (RESERVE // 3))], 2, False, 1)
    assert (reader_wire.closing, stalled_wire.closing, last_wire.closing) == (False, True, False)
    assert server.pushes.size_bytes < RESERVE
    for client in (reader, last):
        client.connection_lost(None)
    assert (server.pushes.size_bytes, server.lagging) == (0, {})


@on_a_loop
async def test_a_long_message_is_written_in_slices_so_that_a_slow_reader_shows_progress(sink):
    client, wire = attach_narrow(sink.server, room=100)
    sink.server.reply(client.id, [message(bytes(MIB))], 2, False, 1)
    assert 0 < wire.unsent <= SLICE_BYTES
    assert await read_everything(wire) == encode_replies([message(bytes(MIB))], 2)


@on_a_loop
async def test_messages_that_the_socket_takes_do_not_count(sink):
    client, wire = attach_narrow(sink.server, room=EVERYTHING)
    sink.server.reply(client.id, [message(bytes(2 * RESERVE))], 2, False, 1)
    assert (wire.closing, sink.server.pushes.size_bytes) == (False, 0)


@on_a_loop
async def test_a_subscriber_that_is_dropped_still_gets_its_popped_value(sink):
    sink.popping = True
    client, wire = attach_narrow(sink.server)
    client.data_received(request(b"LPOP", b"queue"))
    sink.release(client.id, 1, lambda _: b"job" * MIB)
    first = message(bytes(RESERVE))
    for pushes in (first, message(b"too late")):
        sink.server.reply(client.id, [pushes], 3, False, 1)
    await asyncio.sleep(0)
    assert (wire.closing, ("ended", client.id) in sink.journal.events) == (False, True)
    assert await read_everything(wire) == encode_replies([b"job" * MIB, first], 3)
    assert wire.closing


@pytest.mark.parametrize("reads", [False, True])
@on_a_loop
async def test_messages_among_long_replies_keep_their_place_and_are_counted(sink, reads):
    client, wire = attach_narrow(sink.server)
    output = [message(b"first"), LONG, message(bytes(MIB)), b"last"]
    sink.server.reply(client.id, list(output), 3, False, 2)
    assert sink.server.pushes.size_bytes > MIB
    if reads:
        assert await read_everything(wire) == encode_replies(output, 3)
    else:
        client.connection_lost(None)
    assert sink.server.pushes.size_bytes == 0


@pytest.mark.parametrize("end", ["told", "half-close", "protocol error", "shutdown"])
@on_a_loop
async def test_a_connection_closes_only_after_its_queue_has_been_sent(sink, end):
    client, wire = attach_narrow(sink.server)
    client.output.splits_pieces = True
    client.data_received(request(b"GET", b"key") + (b"*x\r\n" if end == "protocol error" else b""))
    if end == "half-close":
        client.eof_received()
    sink.release(client.id, 1, lambda _: bytes(MIB), close=end == "told")
    for _ in range(2):
        client.flush()
    if end == "shutdown":
        client.close()
    assert not wire.closing
    rest = (await read_everything(wire)).removeprefix(bulk(bytes(MIB)))
    assert (rest[:4], rest.count(b"\n")) == ((b"-ERR", 1) if end == "protocol error" else (b"", 0))
    assert wire.closing
