"""The clients of a sharded cluster, which record one history for all groups.

A client finds a key's node by trial. A plain client records a write without a reply as unknown. A client with sessions
repeats it at the same group until it gets a logged reply. A refusal or a redirect must have had no effect, so it is left
out of the history, and so is a transaction across two slots.
"""

import itertools
import random
from collections import Counter
from collections.abc import Callable, Generator
from typing import Final

from raftkv.kv.replies import OK, Failure, Reply
from raftkv.sim.checkers.linearizability import Call, StringKey, Verdict, check_by_key
from raftkv.sim.env.interpreter import ADD
from raftkv.sim.node import SimNode
from raftkv.sim.shards.groups import Groups
from raftkv.sim.trace import Violation

_TAGS: Final = "ab"
"""Keys with the first hash tag move, and those with the second stay."""
_OPERATIONS_PER_KEY: Final = 40
_UNKNOWN_WRITES_PER_KEY: Final = 4
"""Each write with an unknown outcome doubles the checker's search, so these make the clients take new keys too."""
_TIMEOUT_US: Final = 6_000_000
_MAX_VISITED: Final = 1_000_000
_NO_REPLY: Final = Failure("UNCERTAIN", "the connection ended or timed out")
_NOT_SENT: Final = Failure("CLUSTERDOWN", "the node is down")
_REFUSALS: Final = ("CLUSTERDOWN", "LOADING", "OVERLOADED", "OOM")

Operation = tuple[str, ...]
Program = Generator[tuple[SimNode, list[Operation]], Reply]
"""Yields a node and the requests for a new connection to it, and receives the last one's reply."""


def _code(reply: Reply) -> str:
    return reply.code if isinstance(reply, Failure) else ""


class Clients:
    """Runs the clients of `groups`, and receives the nodes' replies."""

    def __init__(self, groups: Groups, rng: random.Random) -> None:
        self._groups, self._rng, self._schedule = groups, rng, groups.home.schedule
        self._numbers = itertools.count(1)
        self._waiting: dict[int, tuple[SimNode, int, Callable[[Reply], None]]] = {}
        """By connection: its node, the number of missing replies, and who gets the last."""
        self._history: list[Call] = []
        self._unknown_writes = 0
        self.outcomes: Counter[str] = Counter()
        self.running = 0
        self.stopped = False
        self.hurry_until_us = 0
        """Until then, the clients hardly pause, so that writes are in flight."""

    def begin(self) -> None:
        """Start the clients."""
        for prelude in (), (("RAFTKV.ACK", "leader"),), (("RAFTKV.ACK", "quorum"),):  # the first is always redirected
            self._start(self._plain(prelude))
            self._start(self._with_sessions())

    def read_everything(self) -> None:
        """Start to read each key of the history."""
        for key in sorted({call.operation[1] for call in self._history}):
            self._start(self._read(key))

    def check(self) -> None:
        """Raise a `Violation` unless the history is linearizable."""
        for key, found in check_by_key(self._history, StringKey(), lambda one: one[1], _MAX_VISITED).items():
            if found.verdict is not Verdict.LINEARIZABLE:
                raise Violation("linearizable", f"the history of {key} is {found.verdict.value}: {found.stuck[:4]}")

    # The programs.

    def _draw(self, *names: str) -> tuple[Operation, Operation]:
        """Return an operation of the history, and a request that performs it."""
        name = self._rng.choice(names)
        number = len(self._history) // _OPERATIONS_PER_KEY + self._unknown_writes // _UNKNOWN_WRITES_PER_KEY
        key, other = (f"{{{tag}}}{number}" for tag in self._rng.sample(_TAGS, 2))
        match name:
            case "SET":
                operation = name, key, str(1_000 * next(self._numbers))
                return operation, operation
            case "EVAL":
                return ("INCR", key), (name, ADD.decode(), "1", key, "1")
            case "ACROSS":
                return (name, key), ("RAFTKV.EXEC", "0", "2", "INCR", key, "2", "INCR", other)
        return (name, key), (name, key)

    def _record(self, began_us: int, operation: Operation, reply: Reply) -> None:
        code, name = _code(reply), operation[0]
        self.outcomes[code.lower() or "acknowledged"] += 1
        if code == "UNCERTAIN":
            if name not in ("GET", "ACROSS"):
                self._history.append(Call(began_us, None, operation))
                self._unknown_writes += 1
        elif code == "ERR" and "disk" in str(reply) and "the script had no effect" in str(reply):
            return
        elif code not in (*_REFUSALS, "MOVED", "CROSSSLOT" if name == "ACROSS" else ""):
            raise Violation("replies", f"{operation} was answered {reply!r}")
        elif not code:
            result = reply if reply is None or isinstance(reply, bytes | int) else reply == OK
            self._history.append(Call(began_us, self._schedule.now_us, operation, result))

    def _any_node(self) -> SimNode:
        return self._rng.choice([*self._groups.machines.values()])

    def _plain(self, prelude: tuple[Operation, ...]) -> Program:
        nodes: dict[str, SimNode] = {}
        while not self.stopped:
            operation, request = self._draw("GET", "GET", "SET", "SET", "INCR", "EVAL", "ACROSS")
            tag, began_us = operation[1][1], self._schedule.now_us
            reply = yield nodes.setdefault(tag, self._any_node()), [*prelude, request]
            self._record(began_us, operation, reply)
            if _code(reply) not in ("", "CROSSSLOT"):
                del nodes[tag]

    def _with_sessions(self) -> Program:
        sessions: dict[int, tuple[str, int]] = {}
        while not self.stopped:
            group = self._rng.choice((self._groups.home, self._groups.released or self._groups.home)).epoch
            if group not in sessions:
                sessions[group] = self._rng.randbytes(16).hex(), 0
                yield from self._until_logged(group, ("RAFTKV.SESSION", sessions[group][0]))
            (session, last), began_us = sessions[group], self._schedule.now_us
            operation, request = self._draw("INCR", "EVAL")
            reply = yield from self._until_logged(group, ("RAFTKV.ONCE", session, str(last + 1), str(last), *request))
            sessions[group] = session, last + 1
            self._record(began_us, operation, reply)

    def _until_logged(self, group: int, request: Operation) -> Generator[tuple[SimNode, list[Operation]], Reply, Reply]:
        while True:
            node = self._any_node()
            reply = yield node, [request] if node.world.epoch == group else []
            if _code(reply) not in (*_REFUSALS, "UNCERTAIN"):
                return reply

    def _read(self, key: str) -> Program:
        reply: Reply = _NOT_SENT
        while _code(reply):
            began_us = self._schedule.now_us
            reply = yield self._any_node(), [("GET", key)]
            self._record(began_us, ("GET", key), reply)

    # The connections.

    def _start(self, program: Program) -> None:
        self.running += 1
        self._continue(program, None)

    def _continue(self, program: Program, reply: Reply) -> None:
        def later(reply: Reply) -> None:
            most_us = 2_000 if self._schedule.now_us < self.hurry_until_us else 80_000
            self._schedule.after(self._rng.randint(100, most_us), lambda: self._continue(program, reply))

        try:
            node, requests = program.send(reply)
        except StopIteration:
            self.running -= 1
            return
        if not (node.serves and requests) or node.stopping:
            later(_NOT_SENT)
            return
        connection = next(self._numbers)
        self._waiting[connection] = node, len(requests), later
        self._schedule.after(_TIMEOUT_US, lambda: self._end(connection, _NO_REPLY))
        self._groups.home.trace.note(node.name, "is asked", connection, *requests[-1])
        node.open_client(connection)
        node.submit(connection, [[word.encode() for word in request] for request in requests])

    def _end(self, connection: int, reply: Reply) -> None:
        if connection in self._waiting:
            node, _, done = self._waiting.pop(connection)
            self._groups.home.trace.note(node.name, "answers", connection, repr(reply))
            node.later(0, lambda: node.close_client(connection))
            done(reply)

    def replied(self, node: SimNode, connection: int, replies: list[Reply], close: bool) -> None:
        """See `sim.node.Replies`."""
        if connection in self._waiting:
            _, missing, done = self._waiting[connection]
            self._waiting[connection] = node, missing - len(replies), done
            if missing == len(replies) or close:
                self._end(connection, replies[-1] if missing == len(replies) else _NO_REPLY)

    def node_died(self, node: SimNode) -> None:
        """See `sim.node.Replies`."""
        for connection in [number for number, (at, _, _) in self._waiting.items() if at is node]:
            self._end(connection, _NO_REPLY)
