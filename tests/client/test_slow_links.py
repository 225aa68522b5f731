"""On a slow link, the client neither resends a large write in flight nor leaves a node that is still sending."""

import socket
import threading

import pytest

from raftkv.client.command import write
from raftkv.client.protocol import Broken, Exchange
from raftkv.client.replies import as_integer
from raftkv.client.retry import MAX_BATCH_BYTES
from raftkv.errors import ReplyError
from tests.client.exchanges import exchange_async, exchange_blocking
from tests.client.scripted_nodes import INCR, ClientHarness

SIZE = MAX_BATCH_BYTES + 1
APPEND = write(as_integer, "APPEND", "k", bytes(SIZE))


@pytest.mark.parametrize("applied", [True, False])
def test_a_large_uncertain_write_is_settled_by_a_placeholder(applied):
    """The write is applied once and in order, whether or not its first copy was."""
    harness = ClientHarness()
    harness.do(INCR)
    harness.asked.clear()
    harness.opened.clear()
    late = []

    def uncertain_twice(request):
        late.append(request)
        if applied:
            harness.world.apply(request)
        if len(late) == 2:
            harness.script = None
        return ReplyError("UNCERTAIN the time is over")

    harness.script = uncertain_twice
    assert harness.do(APPEND, INCR) == [SIZE, 2]
    rest = ["INCR #3"] if applied else ["APPEND #3", "INCR #4"]
    assert harness.names() == ["APPEND #2", "raftkv.placeholder #2", "raftkv.placeholder #2", *rest]
    assert harness.opened == []
    harness.world.apply(late[0])  # arrives after all, and has no effect
    assert harness.do(write(as_integer, "APPEND", "k", "x")) == [SIZE + 1]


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
