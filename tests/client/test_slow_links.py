"""On a slow link, the client neither resends a large write in flight nor leaves a node that is still sending."""

import asyncio
import socket
import threading

import pytest

from raftkv.client import aio, pool
from raftkv.client.command import write
from raftkv.client.protocol import Broken, Exchange, Open
from raftkv.client.replies import ReplyReader, as_integer
from raftkv.client.retry import MAX_BATCH_BYTES
from raftkv.client.url import Address
from raftkv.errors import ReplyError
from tests.client.test_protocol import INCR, Stand

SIZE = MAX_BATCH_BYTES + 1
APPEND = write(as_integer, "APPEND", "k", bytes(SIZE))


@pytest.mark.parametrize("applied", [True, False])
def test_a_large_uncertain_write_is_settled_by_a_placeholder(applied):
    """The write is applied once and in order, whether or not its first copy was."""
    stand = Stand()
    stand.do(INCR)
    stand.asked.clear()
    stand.opened.clear()
    late = []

    def uncertain_twice(request):
        late.append(request)
        if applied:
            stand.world.apply(request)
        if len(late) == 2:
            stand.script = None
        return ReplyError("UNCERTAIN the time is over")

    stand.script = uncertain_twice
    assert stand.do(APPEND, INCR) == [SIZE, 2]
    rest = ["INCR #3"] if applied else ["APPEND #3", "INCR #4"]
    assert stand.names() == ["APPEND #2", "raftkv.placeholder #2", "raftkv.placeholder #2", *rest]
    assert stand.opened == []
    stand.world.apply(late[0])  # arrives after all, and has no effect
    assert stand.do(write(as_integer, "APPEND", "k", "x")) == [SIZE + 1]


def exchange_blocking(connection, exchange):
    line = pool.Connection(Stand().slot, 0, ReplyReader, lambda address, timeout_s: connection)
    line.do(Open(Address("127.0.0.1", 1), 5))
    return line.do(exchange)


def exchange_async(connection, exchange):
    async def main():
        line = aio._Connection(Stand().slot, 0, lambda: connection)
        await line.do(Open(Address("127.0.0.1", 1), 5))
        try:
            return await line.do(exchange)
        finally:
            line.close()

    return asyncio.run(main())


@pytest.mark.long
@pytest.mark.parametrize("do", [exchange_blocking, exchange_async])
@pytest.mark.parametrize("limit_s", [30, 0])
def test_a_reply_that_keeps_arriving_may_take_until_the_limit(do, limit_s):
    """Without a limit above it, the timeout is for the whole exchange."""
    here, there = socket.socketpair()
    done = threading.Event()

    def trickle():
        there.recv(100)
        there.send(b"$60\r\n")
        for _ in range(60):
            if done.wait(0.02):
                return
            there.send(b"x")
        there.send(b"\r\n")

    with here, there, here.dup():  # the duplicate lets `trickle` write after the client has closed
        thread = threading.Thread(target=trickle)
        thread.start()
        outcome = do(here, Exchange(b"GET k\r\n", 1, 0.8, limit_s))
        done.set()
        thread.join()
    assert outcome == [b"x" * 60] if limit_s else isinstance(outcome, Broken)
