"""Connections for programs with threads: sockets that carry out the steps of `core.py`, and a bounded pool of them.

What is decided is decided in `core.py`; this module connects, sends, receives and waits. A process that is forked begins with an empty
pool: connections, and the numbers of sessions, belong to one process.
"""

from __future__ import annotations

import os
import socket
import threading
import time
import weakref
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from typing import TypeVar, cast

from raftkv import hosts
from raftkv.client.command import AnyCommand
from raftkv.client.core import CLOSED, KEEP_ALIVE_S, Broken, Close, Core, Effect, Exchange, Lane, Listen, Open, Outcome, Pause, place_for
from raftkv.client.replies import Answer, ReplyReader
from raftkv.client.url import Address
from raftkv.client.verbatim import VerbatimReader
from raftkv.client.view import PLAIN, View
from raftkv.errors import Busy, ProtocolError, Unavailable

_RECEIVE_BYTES = 1 << 16
_MOST_HEARD = 1024
"""Answers that are taken at a time where it is not known how many come."""

_LOOK_SECONDS = 0.1
"""How often who waits for a place looks by himself: an exception that takes one out of a call's hands tells nobody."""

_Returned = TypeVar("_Returned")
Reader = ReplyReader | VerbatimReader
Connect = Callable[[Address, float], socket.socket]
"""Connects to an address within so many seconds, or raises `OSError`."""


def _connect(address: Address, timeout_s: float) -> socket.socket:
    """A connection to the first of the host's addresses that accepts one. `timeout_s` includes the lookup of the name.

    Raises:
        OSError: there is none.
    """
    connection = hosts.connect(address.host, address.port, timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    hosts.notice_loss(connection, KEEP_ALIVE_S, 2 * KEEP_ALIVE_S)
    return connection


class Line:
    """A place of the pool: what the core knows of it, and its socket, which waits for nothing between exchanges."""

    def __init__(self, lane: Lane, epoch: int, reader: Callable[[], Reader], connect: Connect) -> None:
        self.lane = lane
        self.epoch = epoch
        """Of its pool, when it was made."""
        self._socket: socket.socket | None = None
        self._process = 0
        """That which connected."""
        self._connect = connect
        self._new_reader = reader
        self._reader = reader()

    def do(self, effect: Effect) -> Outcome:
        """Carry out a step; what came of it."""
        try:
            match effect:
                case Open(address, timeout_s):
                    self.close()
                    connection = self._connect(address, timeout_s)
                    connection.setblocking(False)
                    self._process = os.getpid()
                    self._reader = self._new_reader()
                    self._socket = connection  # from here on another thread may close it
                    if self.lane.ended is not None:  # while it connected
                        self.close()
                        return Broken(self.lane.ended)
                    place = connection.getpeername()
                    return [place[0].encode(), place[1]] if isinstance(place, tuple) else None
                case Exchange(data, count, timeout_s, limit_s):
                    return self._exchange(data, count, timeout_s, limit_s)
                case Listen(timeout_s):
                    return self._listen(timeout_s)
                case Pause(seconds):
                    time.sleep(seconds)
                case Close():
                    self.close()
        except OSError as error:
            return Broken(str(error) or type(error).__name__)
        return None

    def _exchange(self, data: bytes, count: int, timeout_s: float, limit_s: float) -> Outcome:
        answers: list[Answer] = []
        connection = self._socket
        if connection is None:
            return Broken("there is no connection")
        end_s = time.monotonic() + max(timeout_s, limit_s)
        try:
            with suppress(ConnectionError):  # a node that takes no more of a request may have said why
                self._send(connection, data, timeout_s, end_s)
            while True:
                self._reader.take(answers, count)
                if len(answers) == count:
                    return answers
                if not self._receive(connection, min(time.monotonic() + timeout_s, end_s)):
                    return Broken("the node closed the connection", answers)
        except TimeoutError as error:  # it has a number if it is TCP that hears nothing from the machine any more
            return Broken(str(error) if error.errno else f"the node did not answer within {timeout_s:.3g} s", answers)
        except (OSError, ProtocolError) as error:
            return Broken(str(error) or type(error).__name__, answers)

    def _listen(self, timeout_s: float) -> Outcome:
        answers: list[Answer] = []
        connection = self._socket
        if connection is None:
            return Broken("there is no connection")
        deadline_s = time.monotonic() + timeout_s
        try:
            while True:
                self._reader.take(answers, _MOST_HEARD)
                if answers:
                    return answers
                if not self._receive(connection, deadline_s):
                    return Broken("the node closed the connection")
        except TimeoutError:
            return answers
        except (OSError, ProtocolError) as error:
            return Broken(str(error) or type(error).__name__, answers)

    def _send(self, connection: socket.socket, data: bytes, timeout_s: float, end_s: float) -> None:
        """Mostly the system takes all of it at once, and nothing has to be waited for."""
        try:
            sent = connection.send(data)
        except BlockingIOError:
            sent = 0
        while sent < len(data):
            left_s = min(timeout_s, end_s - time.monotonic())
            if left_s <= 0:
                raise TimeoutError
            connection.settimeout(left_s)
            try:
                sent += connection.send(memoryview(data)[sent:])
            finally:
                connection.setblocking(False)

    def _receive(self, connection: socket.socket, deadline_s: float) -> bool:
        """Have the reader take what comes next; False when that is the end of the connection.

        Raises:
            TimeoutError: nothing came until then.
            OSError: the connection broke.
        """
        left_s = deadline_s - time.monotonic()
        if left_s <= 0:
            raise TimeoutError
        connection.settimeout(left_s)
        try:
            received = connection.recv(_RECEIVE_BYTES)
        finally:
            connection.setblocking(False)
        self._reader.feed(received)
        return bool(received)

    def check(self) -> None:
        """Notice that the node has closed the connection while nobody used it, or has said what nobody asked for: then nothing has to be
        sent to find out, and no answer is taken for that to another request."""
        if self._socket is None:
            return
        if self._reader.pending:
            self.drop()
            return
        try:
            self._socket.recv(1, socket.MSG_PEEK)
        except (BlockingIOError, InterruptedError):
            return
        except OSError:
            pass
        self.drop()

    def aim(self, address: Address | None) -> None:
        """Have the next call go to `address`, if that matters."""
        if address not in (None, self.lane.address):
            self.drop()
            self.lane.aim = address

    def drop(self) -> None:
        """Close the connection, and have another the next time."""
        self.lane.address = None
        self.close()

    def end(self, reason: str) -> None:
        """Close the connection, and have no other. Any thread may do that to one that waits there; what was told first stays."""
        self.lane.ended = self.lane.ended or reason
        self.drop()

    def close(self) -> None:
        """Close the connection, if there is one: for the node too, though a process that was forked has the socket yet. Such a process
        closes what it has of it, and leaves the connection to its parent."""
        connection, self._socket = self._socket, None  # at once, for another thread may end a subscription
        if connection is not None:
            if self._process == os.getpid():
                with suppress(OSError):  # the node was first
                    connection.shutdown(socket.SHUT_RDWR)
            connection.close()


class _Turn(threading.Condition):
    """Who waits for a place, and is notified when there may be one."""

    def __init__(self, lock: threading.RLock) -> None:
        super().__init__(lock)
        self.thread = threading.get_ident()


class Pool:
    """The places. Calls that wait for nothing but their answer have at most `most` at a time, first come, first served; one that waits for
    something to happen has a place besides them, so that whoever makes it happen finds one.

    Of the places that are connected to the node that a call wants to go to, the one used last is taken first, so that few connections are
    open when few are needed. A handler of signals may use the client in the middle of a call, and may end that by an exception.
    """

    def __init__(self, core: Core, most: int, reader: Callable[[], Reader] = ReplyReader) -> None:
        self.core = core
        self._most = most
        self._reader = reader
        self.connect: Connect = _connect
        self._closed = False
        self._epoch = 0
        self._idle: list[Line] = []
        self._busy = self._waiting = self._kept = weakref.WeakSet[Line]()
        self.begin()
        _pools.add(self)

    def begin(self) -> None:
        """Have no places, and none that is taken: at first, and in a process that was forked, where threads that took some are no more.
        Their connections are closed here: a node notices the end of one when no process has it any more."""
        for line in (*self._idle, *self._busy, *self._waiting, *self._kept):
            line.close()
        self._idle = []
        self._epoch += 1
        self._lock = threading.RLock()
        """Guards the core and what is below."""
        self._busy = weakref.WeakSet[Line]()
        """The places of calls that wait for nothing. One that an exception has taken out of everybody's hands is none any more."""
        self._waiting = weakref.WeakSet[Line]()
        """Those of the others."""
        self._kept = weakref.WeakSet[Line]()
        """Those of subscriptions."""
        self._queue: list[weakref.ref[_Turn]] = []
        """Who waits for such a place. A handler of signals comes before the call of its thread, which it interrupts."""

    def take(self, timeout_s: float, commands: Sequence[AnyCommand] = (), view: View = PLAIN) -> Line:
        """A place for one call, of `commands` in `view`, connected to the node that they are for if there is one.

        Raises:
            Busy: all were taken for `timeout_s`.
            Unavailable: the client has been closed.
        """
        counts = not any(command.waits_s for command in commands)
        with self._lock:
            if counts and (not self._has_room or self._turns()):
                self._queue_up(timeout_s)
            self.check()
            aim = self.core.aim(commands, view)
            line = self._choose(aim)
            (self._busy if counts else self._waiting).add(line)
            if counts:
                self._call_next()
        line.check()
        line.aim(aim)
        return line

    def check(self) -> None:
        """Raise `Unavailable` if the client has been closed."""
        if self._closed:
            raise Unavailable(self.core.ended or CLOSED)

    @property
    def _has_room(self) -> bool:
        return len(self._busy) < self._most

    def _queue_up(self, timeout_s: float) -> None:
        own = _Turn(self._lock)
        end_s = time.monotonic() + timeout_s
        try:
            threads = [turn.thread for turn in self._turns()]
            self._queue.insert(threads.index(own.thread) if own.thread in threads else len(threads), weakref.ref(own))
            while not self._closed and not (self._has_room and self._turns()[0] is own):
                left_s = end_s - time.monotonic()
                if left_s <= 0:
                    raise Busy(f"all {self._most} connections were in use for {timeout_s:g} s; the call did not happen")
                own.wait(min(left_s, _LOOK_SECONDS))
        finally:
            self._queue = [other for other in self._queue if other() not in (None, own)]

    def _turns(self) -> list[_Turn]:
        """Those who wait, without any that an exception has ended."""
        turns = [waiting() for waiting in self._queue]
        if None in turns:
            self._queue = [waiting for waiting in self._queue if waiting() is not None]
        return [turn for turn in turns if turn is not None]

    def _call_next(self) -> None:
        if self._queue and self._has_room and (turns := self._turns()):
            turns[0].notify()

    def _choose(self, aim: Address | None) -> Line:
        """A place that nobody uses, or a new one."""
        idle, self._idle = self._idle, []  # what a handler of signals does here has places of its own
        room = not idle or len(self._busy) + len(idle) < self._most
        place = place_for([line.lane for line in idle], aim, room)
        line = Line(self.core.lane(), self._epoch, self._reader, self.connect) if place is None else idle.pop(place)
        self._idle[:0] = idle
        return line

    def extra(self) -> Line:
        """A place besides those of the pool, for who keeps a connection.

        Raises:
            Unavailable: the client has been closed.
        """
        with self._lock:
            self.check()
            line = Line(self.core.lane(), self._epoch, self._reader, self.connect)
            self._kept.add(line)
            return line

    def give_back(self, line: Line) -> None:
        """The call is over. Its connection is kept for the next one, also where many wait for something again and again: each new one would
        have to greet, and to open a session."""
        if line.epoch != self._epoch:
            line.close()
            return
        with self._lock:
            self._busy.discard(line)
            self._waiting.discard(line)
            self._idle.append(line)
            while self._idle and (self._closed or len(self._busy) + len(self._idle) > self._most + len(self._waiting)):
                self._idle.pop(0).drop()
            self._call_next()

    def close(self, failed: bool = False) -> None:
        """Close all connections, those in use when their calls are over, and end the subscriptions: their calls never are. If the node has
        `failed`, each finds that out instead, and tells it."""
        with self._lock:
            self._closed = True
            idle, self._idle = self._idle, []
            kept = tuple(self._kept)
            for turn in self._turns():
                turn.notify()
        for line in idle:
            line.close()
        for line in kept:
            if failed:
                line.drop()
            else:
                line.end(self.core.ended or CLOSED)

    def drive(self, line: Line, flow: Generator[Effect, Outcome, _Returned]) -> _Returned:
        """Carry out `flow` to its end.

        Raises:
            Unavailable: the place is that of the process that forked this one, which alone may go on there.
        """
        if line.epoch != self._epoch:
            raise Unavailable("this process was forked in the middle of a transaction or subscription; nothing of it happens here")
        outcome: Outcome = None
        try:
            while True:
                with self._lock:
                    effect = flow.send(outcome)
                outcome = line.do(effect)
        except StopIteration as stop:
            return cast("_Returned", stop.value)
        except BaseException:  # an interrupt in the middle: the answers that come would be taken for others
            line.drop()  # first, for there may be a second interrupt
            flow.close()
            raise


_pools: weakref.WeakSet[Pool] = weakref.WeakSet()
"""All pools of this process."""


def _begin_anew() -> None:
    for pool in tuple(_pools):
        pool.begin()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_begin_anew)
