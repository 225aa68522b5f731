"""The connection pool of the blocking client: limits and fairness between threads."""

import os
import random
import signal
import socket
import sys
import threading
import time
from collections.abc import Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from types import FrameType

import pytest

from raftkv.client.command import AnyCommand, blocking, read
from raftkv.client.pool import Connection, Pool
from raftkv.client.protocol import Broken, ClientProtocol, Effect, Exchange, Open, Outcome, Pause
from raftkv.client.replies import Answer, ReplyReader
from raftkv.client.url import Address, parse_url
from raftkv.errors import Busy
from raftkv_cli.polling import wait_until


def pool_of(most: int) -> Pool:
    """A pool that never connects."""
    return Pool(
        ClientProtocol(parse_url("raftkv://127.0.0.1:1"), time.monotonic, random.Random(1), random.Random(1).randbytes),
        most,
    )


def as_it_is(answer: Answer) -> Answer:
    """What a command came to."""
    return answer


WAITING: list[AnyCommand] = [blocking(as_it_is, 5.0, "BLPOP", "jobs")]
READING: list[AnyCommand] = [read(as_it_is, "GET", "key")]


def test_calls_queue_for_connections() -> None:
    """A caller that has just released a connection queues after those already waiting."""
    pool = pool_of(1)
    order: list[int] = []
    line = pool.take(5, READING)

    def call(number: int) -> None:
        taken = pool.take(10, READING)
        order.append(number)
        pool.give_back(taken)

    threads = [threading.Thread(target=call, args=(number,)) for number in range(5)]
    for number, thread in enumerate(threads, 1):
        thread.start()
        wait_until("it waits", lambda: len(pool._queue) == number, 10)  # noqa: B023 - called here
    pool.give_back(line)
    last = pool.take(10, READING)
    assert order == [0, 1, 2, 3, 4]
    pool.give_back(last)
    for thread in threads:
        thread.join()


def test_blocking_commands_do_not_exhaust_the_pool() -> None:
    """Any number may wait. Of calls that do not, there are as many as was said."""
    pool = pool_of(2)
    waiting = [pool.take(0.01, WAITING) for _ in range(20)]
    working = [pool.take(0.01, READING) for _ in range(2)]
    with pytest.raises(Busy):
        pool.take(0.01, READING)
    for line in (*waiting, *working):
        pool.give_back(line)
    assert len(pool._idle) <= 2


def test_repeated_blocking_commands_reuse_their_connection() -> None:
    """Else a hundred consumers of a queue would reconnect, and open a session, whenever their time is over."""
    pool = pool_of(2)
    waiting = [pool.take(0.01, WAITING) for _ in range(20)]
    for _ in range(3):
        for line in waiting[:8]:
            pool.give_back(line)
        assert {pool.take(0.01, WAITING) for _ in range(8)} == set(waiting[:8])


def test_a_connection_waits_for_nothing_between_exchanges() -> None:
    """The socket is non-blocking between requests, even after a partial send without a reply."""
    here, there = socket.socketpair()
    pool = pool_of(1)
    pool.connect = lambda address, timeout_s: here
    line = pool.take(5, READING)
    assert line.do(Open(Address("127.0.0.1", 1), 5)) is None
    request = bytes(4 << 20)
    reader = threading.Thread(target=lambda: there.recv(len(request), socket.MSG_WAITALL))
    reader.start()
    assert line.do(Exchange(request, 0, 30)) == []
    assert here.gettimeout() == 0
    reader.join()
    line.close()
    there.close()


def test_a_place_that_is_lost_is_made_up_for() -> None:
    """The pool recovers a slot that leaked because a signal handler raised an exception."""
    pool = pool_of(1)
    for _ in range(3):
        pool.take(5, READING)
        assert len(pool._busy) == 0


def test_a_second_interrupt_gives_back_no_connection_with_an_answer_to_come() -> None:
    """Ctrl-C again, while the call is being ended."""
    pool = pool_of(1)

    def interrupted() -> Generator[Effect, Outcome]:
        try:
            yield Pause(-1)  # which raises an error that no call expects
        finally:
            raise KeyboardInterrupt

    line = pool.take(1, READING)
    line.slot.address = Address("127.0.0.1", 1)
    with pytest.raises(KeyboardInterrupt):
        pool.drive(line, interrupted())
    assert line.slot.address is None


class Interrupt(Exception):
    """What the handler raises."""


@contextmanager
def alarms(raises: bool, use: Pool) -> Iterator[list[int]]:
    """A handler that uses the pool in the middle of whatever happens, and may end that."""
    handled: list[int] = []

    def handle(number: int, frame: FrameType | None) -> None:
        use.give_back(use.take(1, READING))
        handled.append(number)
        if raises:
            raise Interrupt

    before = signal.signal(signal.SIGALRM, handle)
    try:
        yield handled
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


@pytest.mark.skipif(sys.platform == "win32", reason="needs signals")
@pytest.mark.parametrize("raises", [False, True])
def test_a_handler_of_signals_may_use_the_client(raises: bool) -> None:
    """It finds a place, whatever it interrupts, and no place is lost by it."""
    pool = pool_of(2)
    rng = random.Random(1)

    def use_until_handled(
        seen: int,
    ) -> None:  # for in Python 3.12 and 3.13 `try` does not cover the jump back of a `while` in it
        while len(handled) == seen:
            pool.give_back(pool.take(1, READING))

    with alarms(raises, pool) as handled:
        while len(handled) < 200:
            seen = len(handled)
            try:
                signal.setitimer(signal.ITIMER_REAL, rng.uniform(1e-6, 3e-4))
                use_until_handled(seen)
            except Interrupt:
                pass
    for line in [pool.take(0.5, READING) for _ in range(2)]:
        pool.give_back(line)


@pytest.mark.skipif(sys.platform == "win32", reason="needs signals")
def test_a_handler_comes_before_the_call_that_it_interrupts() -> None:
    """That cannot go on before the handler has returned."""
    pool = pool_of(1)
    line = pool.take(5, READING)
    order: list[str] = []

    def handle(number: int, frame: FrameType | None) -> None:
        taken = pool.take(10, READING)
        order.append("handler")
        pool.give_back(taken)

    def interrupt() -> None:
        wait_until("the call waits", lambda: len(pool._queue) == 1, 10)
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGALRM)
        wait_until("the handler waits", lambda: len(pool._queue) == 2, 10)
        pool.give_back(line)

    before = signal.signal(signal.SIGALRM, handle)
    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        pool.give_back(pool.take(10, READING))
        order.append("call")
    finally:
        thread.join()
        signal.signal(signal.SIGALRM, before)
    assert order == ["handler", "call"]


@pytest.mark.parametrize("request_bytes", [1, 1 << 24], ids=["receiving", "sending"])
def test_a_socket_keeps_its_descriptor_until_the_thread_that_waits_on_it_has_woken_up(request_bytes):
    """If another socket got the descriptor first, the thread would wait for that one until its timeout."""
    waiting, may_wake = threading.Event(), threading.Event()

    class LateToWake(socket.socket):
        def settimeout(self, seconds):
            super().settimeout(seconds)
            waiting.set()
            assert may_wake.wait(60)

    own, node = socket.socketpair()
    with node, LateToWake(fileno=own.detach()) as late, ThreadPoolExecutor(1) as thread:
        descriptor, inode = late.fileno(), os.fstat(late.fileno()).st_ino
        conn = Connection(pool_of(1).core.slot(), 0, ReplyReader, lambda *_: late)
        conn.do(Open(Address("127.0.0.1", 1), 1))
        outcome = thread.submit(conn.do, Exchange(bytes(request_bytes), 1, 60))
        try:
            assert waiting.wait(60)
            conn.drop()
            assert os.fstat(descriptor).st_ino == inode
        finally:
            may_wake.set()
        assert isinstance(outcome.result(30), Broken)
        assert late.fileno() == -1
