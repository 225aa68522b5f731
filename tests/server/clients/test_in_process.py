"""A request that is handed off is served like one from the socket, and its caller gets exactly one answer."""

import asyncio
import functools
from contextvars import ContextVar

import pytest

from raftkv.kv.replies import Pushes
from raftkv.net.handoff import Handoff
from raftkv.server.clients.in_process import InProcessConnection
from tests.server.clients.listeners import LONG, Wire, bulk, make, request
from tests.server.clients.sink import Sink


def on_a_loop(test):
    return functools.wraps(test)(lambda *args, **kwargs: asyncio.run(test(*args, **kwargs)))


class Caller:
    """An in-process connection whose requests wait for `reply`."""

    def __init__(self):
        self.sink, self.handoff, self.wire = Sink(None), Handoff(), Wire()
        self.server = make(self.sink)
        self.connection = InProcessConnection(self.server, self.handoff)
        self.connection.connection_made(self.wire)
        self.requests = self.sink.waiting[self.connection.id]

    async def send(self, *words):
        self.handoff.send(request(*words))
        await asyncio.sleep(0)

    def reply(self, reply):
        self.sink.release(self.connection.id, 1, lambda request: reply)

    async def answers(self):
        await asyncio.sleep(0)
        return [self.handoff.answers.get() for _ in range(self.handoff.answers.qsize())]


@pytest.mark.parametrize("value", [b"v", b"\r\n" * 5_000], ids=["short", "long"])
@on_a_loop
async def test_a_short_reply_returns_through_the_handoff(value):
    caller = Caller()
    await caller.send(b"SET", b"k", value)
    assert (caller.requests, await caller.answers()) == ([[b"SET", b"k", value]], [])
    caller.reply(b"done")
    assert (await caller.answers(), caller.wire.writes) == ([bulk(b"done")], [])
    traffic = len(request(b"SET", b"k", value)), len(bulk(b"done"))
    assert (caller.server.received_bytes, caller.server.sent_bytes) == traffic


@on_a_loop
async def test_a_long_reply_takes_the_socket():
    caller = Caller()
    await caller.send(b"LPOP", b"k", b"9999")
    caller.reply(LONG)
    assert await caller.answers() == [b""]
    assert caller.wire.writes[0].startswith(b"*%d\r\n" % len(LONG))


@on_a_loop
async def test_a_request_from_the_socket_is_answered_there():
    caller = Caller()
    await caller.send(b"GET", b"k")
    caller.reply(b"first")
    caller.connection.data_received(request(b"GET", b"k"))
    caller.reply(b"second")
    assert (await caller.answers(), caller.wire.writes) == ([bulk(b"first")], [bulk(b"second")])


@on_a_loop
async def test_a_request_whose_caller_has_given_up_is_not_taken():
    """It could follow a write that the caller has since sent on another socket."""
    caller = Caller()
    caller.handoff.send(request(b"SET", b"k", b"old"))
    caller.handoff.close()
    await asyncio.sleep(0)
    assert caller.requests == []


@on_a_loop
async def test_a_request_is_declined_while_the_socket_is_not_read():
    caller = Caller()
    caller.connection.throttled = True
    caller.connection.update_reading()
    await caller.send(b"GET", b"k")
    assert (caller.requests, await caller.answers()) == ([], [None])


ENDS = {
    "lost": lambda caller: caller.connection.connection_lost(None),
    "killed": lambda caller: caller.server.reply(caller.connection.id, [], 3, True),
    "push": lambda caller: caller.server.reply(caller.connection.id, [Pushes([[b"message"]])], 3, False, 1),
    "pushes": lambda caller: caller.server.reply(caller.connection.id, [Pushes([[b"message"]])] * 2, 3, False, 2),
}


@pytest.mark.parametrize("end", ENDS)
@on_a_loop
async def test_the_end_of_a_handoff_sends_its_caller_to_the_socket(end):
    caller = Caller()
    await caller.send(b"GET", b"k")
    ENDS[end](caller)
    assert not caller.handoff.is_open
    assert await caller.answers() == [b""]


@on_a_loop
async def test_a_request_that_crosses_a_push_is_declined():
    """An empty answer would leave its caller waiting for a reply to a request that was never taken."""
    caller = Caller()
    caller.handoff.send(request(b"GET", b"k"))
    ENDS["push"](caller)
    assert (await caller.answers(), caller.requests) == ([None], [])


@on_a_loop
async def test_the_node_does_not_inherit_the_context_of_a_caller():
    variable, seen, caller = ContextVar("variable", default="node"), [], Caller()
    caller.server.arrived = lambda: seen.append(variable.get())
    variable.set("caller")
    await caller.send(b"GET", b"k")
    assert seen == ["node"]
