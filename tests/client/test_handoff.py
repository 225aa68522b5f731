"""The caller's end of a handoff: which requests take it, and how they fall back on the socket."""

import socket
from contextlib import closing, contextmanager

import pytest

from raftkv.client.pool import Connection
from raftkv.client.protocol import Broken, Exchange, Open, Slot
from raftkv.client.replies import ReplyReader
from raftkv.client.session import Session
from raftkv.client.url import Address
from raftkv.net.handoff import MAX_REQUEST_BYTES, Handoff, handoffs
from tests.client.scripted_nodes import GET, INCR, ClientHarness


@contextmanager
def connected(*answers):
    """Yield a connection, its handoff and the node's socket. The handoff gives `answers`, and the socket has a 2."""
    (here, there), handoff = socket.socketpair(), Handoff()
    handoff.is_open, handoff.send, handoffs[here] = True, lambda request: [*map(handoff.answers.put, answers)], handoff
    with there, closing(Connection(Slot(Session(bytes)), 0, ReplyReader, lambda address, timeout_s: here)) as conn:
        conn.do(Open(Address("127.0.0.1", 1), 5))
        there.setblocking(False)
        there.send(b":2\r\n")
        yield conn, handoff, there


def received(there):
    try:
        return there.recv(1 << 20)
    except BlockingIOError:
        return None


@pytest.mark.parametrize(
    ("answer", "reply", "sent"), [(b":1\r\n", 1, None), (b"", 2, None), (None, 2, b"PING\r\n")], ids=repr
)
def test_a_request_is_sent_again_only_if_it_was_declined(answer, reply, sent):
    with connected(answer) as (conn, _, there):
        assert (conn.do(Exchange(b"PING\r\n", 1, 30, may_hand_off=True)), received(there)) == ([reply], sent)


@pytest.mark.parametrize(
    ("size", "may_hand_off", "is_open"), [(1, False, True), (1, True, False), (MAX_REQUEST_BYTES + 1, True, True)]
)
def test_other_requests_take_the_socket(size, may_hand_off, is_open):
    with connected(b":1\r\n") as (conn, handoff, _):
        handoff.is_open = is_open
        assert conn.do(Exchange(bytes(size), 1, 30, may_hand_off=may_hand_off)) == [2]


def test_a_caller_that_gives_up_closes_the_handoff():
    with connected() as (conn, handoff, there):
        assert isinstance(conn.do(Exchange(b"PING\r\n", 1, 0.001, may_hand_off=True)), Broken)
        assert received(there) is None
        conn.drop()
        assert not handoff.is_open


def test_the_socket_is_checked_once_the_handoff_has_ended():
    with connected() as (conn, handoff, _):
        conn.slot.address, handoff.is_open = Address("127.0.0.1", 1), False
        conn.check()
        assert conn.slot.address is None


def test_only_a_closed_loop_excuses_a_runtime_error():
    """A signal handler may raise one too."""

    def send(request):
        raise RuntimeError

    handoff = Handoff()
    handoff.send = send
    assert handoff.exchange(b"PING\r\n", 30) == b""
    handoff.is_open = True
    with pytest.raises(RuntimeError):
        handoff.exchange(b"PING\r\n", 30)


def test_nothing_is_handed_off_until_a_write_has_followed_an_abandoned_one():
    """That one may still lie unread in its socket."""
    harness = ClientHarness()
    harness.core.topology.addresses = harness.core.topology.addresses[:1]
    harness.core.topology._cursor, harness.core.topology._refresh_at_s = 0, None
    harness.do(INCR)
    flags, step = [], harness.step
    harness.step = lambda effect: flags.append(effect.may_hand_off) or step(effect)
    harness.do(INCR)
    harness.core.abandoned_writes += 1
    for command in (GET, INCR, INCR, GET):
        harness.do(command)
    assert flags == [True, False, False, True, True]
