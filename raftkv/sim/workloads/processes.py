"""Simulated client processes, which run programs written as generators and can be paused and killed.

A program yields a number of microseconds to sleep, or a `Call`, and receives the reply. Each `Thread` of a process runs
one program on its own connection, and moves to another node when its node fails or takes too long.
"""

import random
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Final

from raftkv.kv.replies import OK, Failure, Pushes, Reply
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import Replies, SimNode
from raftkv.sim.trace import Trace

NO_REPLY: Final = Failure("UNCERTAIN", "the connection was lost or given up")

_FIRST_CONNECTION: Final = 1 << 39
"""Higher than the connection numbers of `clients`, and lower than those of `subscribers`."""

_LATENCY_US: Final = (50, 2_000)
_PATIENCE_US: Final = (200_000, 1_000_000)
_WAIT_PATIENCE_US: Final = (300_000, 6_000_000)
_MOVING: Final = 0.1
"""The share of calls for which a thread connects to another node although nothing has failed."""


class Exit(Exception):  # it is no error
    """Raised by a program to end its process."""


@dataclass(frozen=True)
class Call:
    """A request. If it `blocks`, `ready` may return the log index from which a node must not keep it waiting.

    `on_push` takes each message that the node pushes before the reply. The connection selects `database` first.
    """

    arguments: list[bytes]
    blocks: bool = False
    ready: Callable[[], int | None] = lambda: None
    on_push: Callable[[Sequence[Reply]], None] | None = None
    database: int = 0


type Program[_Result] = Generator[Call | int, Reply, _Result]


@dataclass(eq=False)
class Thread:
    """One program, its connection, and the call that it waits for."""

    process: Process
    program: Program[None]
    node: SimNode | None = None
    connection: int = 0
    database: int = 0
    selects: bool = False
    """Whether the next reply is that of a SELECT."""
    call: Call | None = None
    machine: object = None
    """The node's state machine when the call was sent. A snapshot replaces it."""


class Process:
    """A group of threads. It ends when it is killed or any of its programs returns, and then calls `on_exit`."""

    def __init__(self, name: str, on_exit: Callable[[], None]) -> None:
        self.name = name
        self.on_exit = on_exit
        self.threads: list[Thread] = []
        self.alive = True
        self.paused_until_us = 0


class Processes:
    """Runs the threads. Handles the replies to their connections, and passes all other replies on to `others`.

    Attributes:
        patient: Whether blocking calls wait at their node for as long as it takes.
        on_reply: Called with a thread and its node when a reply leaves that node.
    """

    def __init__(self, schedule: Schedule, trace: Trace, rng: random.Random, others: Replies) -> None:
        self.nodes: Sequence[SimNode] = ()
        self.connected: dict[int, Thread] = {}
        self.patient = False
        self.on_reply: Callable[[Thread, SimNode], None] = lambda thread, node: None
        self._schedule = schedule
        self._trace = trace
        self._rng = rng
        self._others = others
        self._connections = _FIRST_CONNECTION

    def start(self, process: Process, program: Program[None]) -> None:
        """Run `program` in a new thread of `process`."""
        process.threads.append(Thread(process, program))
        self._resume(process.threads[-1], None, 0)

    def kill(self, process: Process) -> None:
        """End `process` and close its connections. Its requests in flight may still take effect."""
        if process.alive:
            process.alive = False
            for thread in process.threads:
                self._disconnect(thread)
            process.on_exit()

    def _resume(self, thread: Thread, reply: Reply, delay_us: int) -> None:
        thread.call = None
        self._schedule.after(delay_us + self._rng.randint(*_LATENCY_US), lambda: self._step(thread, reply))

    def _step(self, thread: Thread, reply: Reply) -> None:
        process = thread.process
        if not process.alive:
            return
        if process.paused_until_us > self._schedule.now_us:
            self._resume(thread, reply, process.paused_until_us - self._schedule.now_us)
            return
        try:
            step = thread.program.send(reply)
        except StopIteration, Exit:
            self.kill(process)
            return
        if isinstance(step, Call):
            self._send(thread, step)
        else:
            self._resume(thread, None, step)

    def _send(self, thread: Thread, call: Call) -> None:
        if self._rng.random() < _MOVING:
            self._disconnect(thread)
        node = thread.node or self._connect(thread)
        if node is None:
            self._resume(thread, NO_REPLY, 0)
            return
        thread.call, thread.machine = call, node.replica.machine
        self._trace.note(thread.process.name, "sends", f"{node.name}:", b" ".join(call.arguments).decode())
        if not (call.blocks and self.patient):
            patience_us = self._rng.randint(*(_WAIT_PATIENCE_US if call.blocks else _PATIENCE_US))
            self._schedule.after(patience_us, lambda: self._disconnect(thread) if thread.call is call else None)
        thread.selects, thread.database = thread.database != call.database, call.database
        select = [[b"SELECT", b"%d" % call.database]] if thread.selects else []
        node.submit(thread.connection, [*select, call.arguments])

    def _connect(self, thread: Thread) -> SimNode | None:
        running = [node for node in self.nodes if node.serves]
        if running:
            self._connections += 1
            thread.node, thread.connection, thread.database = self._rng.choice(running), self._connections, 0
            self.connected[thread.connection] = thread
            thread.node.open_client(thread.connection)
        return thread.node

    def _disconnect(self, thread: Thread, *, closed: bool = False) -> None:
        node, thread.node = thread.node, None
        if node is None:
            return
        del self.connected[thread.connection]
        if thread.call is not None:
            self._resume(thread, NO_REPLY, 0)
        if not closed:
            node.close_client(thread.connection)

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `Replies`."""
        if connection <= _FIRST_CONNECTION:
            self._others.replied(node, connection, replies, close)
            return
        thread = self.connected.get(connection)
        if thread is None:
            return
        if replies and thread.selects:
            if replies[0] != OK:
                self._disconnect(thread, closed=close)
                return
            thread.selects, replies = False, replies[1:]
        while replies and isinstance(pushes := replies[0], Pushes) and thread.call and thread.call.on_push:
            self._trace.note(thread.process.name, "is pushed", f"{node.name}:", str(pushes.messages)[:100])
            self.on_reply(thread, node)
            for message in pushes.messages:
                thread.call.on_push(message)
            replies = replies[1:]
        if replies:
            [reply] = replies
            self._trace.note(thread.process.name, "receives", f"{node.name}:", str(reply)[:100])
            self.on_reply(thread, node)
            self._resume(thread, reply, 0)
        if close:
            self._disconnect(thread, closed=True)

    def node_died(self, node: SimNode) -> None:
        """See `Replies`."""
        for thread in [thread for thread in self.connected.values() if thread.node is node]:
            self._disconnect(thread, closed=True)
        self._others.node_died(node)
