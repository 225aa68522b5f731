"""Simulated programs that use the real core of `raftkv.client` over simulated connections.

Each program has its own connection and a counter that only it changes. It sends increments and reads, singly and in
pipelines, to the node that the library chooses. The results must satisfy:

- An acknowledged increment happened once, after all increments acknowledged before it.
- A refused increment never happens, and an uncertain one happens at most once.
- A read sees everything acknowledged before it, and nothing sent after it.

Sometimes a program increments a shared number in a transaction: it watches and reads the number, writes it back plus 1,
and increments its own counter. The transaction happens at most once, and not at all if another program was faster, so
the number counts the committed transactions. A DEL of a *tag*, a nonexistent key, identifies the transaction to the
model.

Every second program uses session reads on random nodes, and must see the same guarantees.

All programs push to one queue and pop from it with BLPOP. Each element is delivered at most once. An element that was
popped but not delivered must be explained by a call with an uncertain outcome.
"""

import random
from collections.abc import Callable, Generator, Sequence
from typing import Any, Protocol

from raftkv.client.command import AnyCommand, blocking, read, write
from raftkv.client.load_balancing import RandomChoice
from raftkv.client.options import DEFAULT_VIEW, View
from raftkv.client.protocol import Broken, ClientProtocol, Close, Effect, Exchange, Open, Outcome, Pause, Slot
from raftkv.client.replies import Answer, as_done, as_integer, as_popped, as_string_or_none
from raftkv.client.transaction import Attempt
from raftkv.client.url import Address, Settings
from raftkv.codec.resp import RequestLimits, RequestParser
from raftkv.errors import RaftkvError, Refused, ReplyError, WatchFailed
from raftkv.kv.replies import Failure, Muted, Named, NoArray, Pairs, Pushes, Reply, SetReply, Simple, Verbatim
from raftkv.sim.checkers.model import POPPED, TAG, Model
from raftkv.sim.env.clock import Schedule
from raftkv.sim.node import SimNode
from raftkv.sim.trace import Trace, Violation

PORT = 7000
TIMEOUT_S = 2.0
THINK_US = (1_000, 80_000)
DELAY_US = (100, 3_000)
"""The latency of opening a connection, of a request, and of a reply."""
MAX_COMMANDS = 8
TRANSACTIONS = 0.3
"""The fraction of calls that are transactions."""
QUEUED = 0.25
"""The fraction of the other calls that push to the queue or pop from it."""
WAIT_S = 0.3
QUEUE = b"library:queue"
"""The queue that all programs share."""
SHARED = b"library:all"
"""The number that all programs increment in transactions."""


SESSION = View(reads="session", spread=RandomChoice())


class Nodes(Protocol):
    """Provides the nodes that clients can connect to."""

    @property
    def running(self) -> list[SimNode]: ...


def addresses(names: tuple[str, ...]) -> tuple[Address, ...]:
    """Return the addresses of the nodes, for the library's settings."""
    return tuple(Address(name, PORT) for name in names)


class LibraryClient:
    """One program with its connection.

    Args:
        number: Distinguishes it from the other programs.
        core: The client core that all programs share.
        schedule, trace, rng, model: Those of the simulation.
        nodes: Returns the provider of running nodes.
        connect: Allocates a connection number whose replies are routed to this program.
    """

    def __init__(
        self,
        number: int,
        core: ClientProtocol,
        schedule: Schedule,
        trace: Trace,
        rng: random.Random,
        model: Model,
        nodes: Callable[[], Nodes],
        connect: Callable[[LibraryClient], int],
    ) -> None:
        self.key = b"library:%d" % number
        self.stopped = False
        self.answered = 0
        """The number of acknowledged increments."""
        self.counted = 0
        """The number of acknowledged transactions."""
        self.possible = 0
        """The number of transactions that may have happened."""
        self.popped: list[bytes] = []
        """The elements that its pops returned."""
        self.lost = 0
        """The number of uncertain pops, each of which may have taken an element."""
        self._model = model
        self._pushed = 0
        self._seen = 0
        self._transactions = 0
        self._core = core
        self._slot: Slot = core.slot()
        self._view = SESSION if number % 2 else DEFAULT_VIEW
        self._schedule = schedule
        self._trace = trace
        self._rng = rng
        self._nodes = nodes
        self._connect = connect
        self._node: SimNode | None = None
        self._connection = 0
        self._commands: list[AnyCommand] = []
        self._flow: Generator[Effect, Outcome, list[Any]] | None = None
        self._answers: list[Answer] = []
        self._awaited = 0
        self._timer = 0
        self._highest = 0
        self._possible = 0

    def begin(self) -> None:
        """Schedule the next call after a think time."""
        self._schedule.after(self._rng.randint(*THINK_US), self._call)

    def waits_for(self, node: SimNode) -> int:
        """Return the number of replies that it awaits from `node`."""
        return self._awaited - len(self._answers) if node is self._node else 0

    # Making a call

    def _call(self) -> None:
        if self.stopped:
            return
        rng = self._rng
        count = 1 if rng.random() < 0.5 else rng.randint(2, MAX_COMMANDS)
        increment: AnyCommand = write(as_integer, "INCR", self.key)
        look: AnyCommand = read(as_string_or_none, "GET", self.key)
        if rng.random() < TRANSACTIONS:
            self._flow = self._transaction(increment)
        else:
            if rng.random() < QUEUED:
                self._commands = [self._push() if rng.random() < 0.5 else blocking(as_popped, WAIT_S, "BLPOP", QUEUE)]
            else:
                self._commands = [increment if rng.random() < 0.7 else look for _ in range(count)]
            if self._view == SESSION:
                self._choose_node()
            self._flow = self._core.perform(self._slot, self._commands, TIMEOUT_S, self._view)
        self._resume(None)

    def _choose_node(self) -> None:
        """Close the connection unless it leads to the node chosen for this call, as the client's pool would."""
        target = self._core.target(self._commands, self._view)
        if target not in (None, self._slot.address):
            self._disconnect()
            self._slot.address, self._slot.target = None, target

    def _push(self) -> AnyCommand:
        self._pushed += 1
        return write(as_integer, "RPUSH", QUEUE, b"%s:%d" % (self.key, self._pushed))

    def _transaction(self, increment: AnyCommand) -> Generator[Effect, Outcome, list[Any]]:
        """Increment the shared number and check the result. Return no outcomes, so that none is checked twice."""
        attempt = Attempt(self._core, self._slot, (SHARED,), TIMEOUT_S)
        begun = yield from attempt.begin()
        looked = (
            begun
            if isinstance(begun, RaftkvError)
            else (yield from attempt.look(read(as_string_or_none, "GET", SHARED)))
        )
        if isinstance(looked, RaftkvError) or isinstance(looked[0], RaftkvError):
            self._check_step(looked if isinstance(looked, RaftkvError) else looked[0])
            return []
        before = int(looked[0] or 0)
        if before < self._seen:
            raise Violation("counters", f"{SHARED!r} of the libraries is {before} after {self._seen}")
        self._transactions += 1
        tag = b"%slibrary:%s:%d" % (TAG, self.key, self._transactions)
        commands = [write(as_done, "SET", SHARED, before + 1), increment, write(as_integer, "DEL", tag)]
        self._commands = [increment]
        self.possible += 1
        outcomes = yield from attempt.commit(commands)
        self._commands = []
        self._check_transaction(tag, before, outcomes)
        return []

    def _resume(self, outcome: Outcome) -> None:
        """Resume the core's flow with `outcome`, and perform the next effect that it requests."""
        if self._flow is None:
            return
        try:
            effect = self._flow.send(outcome)
        except StopIteration as stop:
            self._flow = None
            self._check_outcomes(stop.value)
            self.begin()
            return
        match effect:
            case Open(address):
                self._disconnect()
                self._later(lambda: self._open(address.host))
            case Close():
                self._disconnect()
                self._later(lambda: self._resume(None))
            case Pause(seconds):
                self._schedule.after(int(seconds * 1_000_000) + 1, lambda: self._resume(None))
            case Exchange(data, count, timeout_s):
                self._answers, self._awaited = [], count
                self._timer = self._schedule.after(
                    int(timeout_s * 1_000_000) + 1, lambda: self._end_exchange("no answer in time")
                )
                requests = RequestParser(RequestLimits()).feed(data)
                connection = self._connection
                self._later(lambda: self._ask(connection, requests))

    def _later(self, action: Callable[[], None]) -> None:
        self._schedule.after(self._rng.randint(*DELAY_US), action)

    def _open(self, name: str) -> None:
        node = next((node for node in self._nodes().running if node.name == name), None)
        if node is None:
            self._resume(Broken("the node does not run"))
            return
        self._node, self._connection = node, self._connect(self)
        node.open_client(self._connection)
        self._resume(None)

    def _disconnect(self) -> None:
        node, self._node = self._node, None
        if node is not None:
            node.close_client(self._connection)

    def _ask(self, connection: int, requests: list[list[bytes]]) -> None:
        # The connection broke while the requests were in flight, and the client has reconnected.
        if connection != self._connection:
            return
        if self._node is None:
            self._end_exchange("the node died")
        else:
            self._node.submit(self._connection, requests)

    # Callbacks from nodes

    def replied(self, connection: int, replies: list[Reply]) -> None:
        """Collect replies. The flow resumes in a later event, because the node is still running."""
        if connection != self._connection or self._node is None or not self._awaited:
            return
        self._answers += map(answer_of, replies)
        if len(self._answers) >= self._awaited:
            answers = self._answers
            self._stop_waiting()
            self._later(lambda: self._resume(answers))

    def node_died(self, node: SimNode) -> None:
        """Handle the loss of all connections to `node`."""
        if node is self._node:
            self._node = None
            if self._awaited:
                self._later(lambda: self._end_exchange("the node died"))

    def _end_exchange(self, reason: str) -> None:
        if self._awaited:
            answers = self._answers
            self._stop_waiting()
            self._disconnect()
            self._resume(Broken(reason, answers))

    def _stop_waiting(self) -> None:
        self._schedule.cancel(self._timer)
        self._answers, self._awaited = [], 0

    # Checking results

    def _check_step(self, error: RaftkvError) -> None:
        """Check the error of a watch or read. These have no effect, so the error must be definite."""
        if not isinstance(error, Refused):
            raise Violation("known errors", f"the library returns {error!r} of a watch or a read")

    def _check_transaction(self, tag: bytes, before: int, outcomes: list[Any] | RaftkvError) -> None:
        self._trace.note(f"library {self.key.decode()}", "receives", f"{tag.decode()}: {str(outcomes)[:60]}")
        effect = self._model.effects.get(tag)
        match outcomes:
            case [True, int(own), 0]:
                if effect is None or not self._highest < own <= self._possible + 1:
                    summary = f"{tag!r} of the library gives {outcomes} after {self._highest}"
                    raise Violation("transactions", f"{summary}; in the log it is {effect}")
                self._highest, self._seen = own, before + 1
                self._possible += 1
                self.counted += 1
            case Refused():
                if effect is not None or (isinstance(outcomes, WatchFailed) and tag not in self._model.aborted):
                    raise Violation(
                        "definite refusal", f"the library returns {outcomes!r} of {tag!r}; in the log it is {effect}"
                    )
                self._model.refused.add(tag)
                self.possible -= 1
            case RaftkvError() if not isinstance(outcomes, ReplyError):
                self._possible += 1
            case _:
                raise Violation("known errors", f"the library returns {outcomes!r} of {tag!r}")

    def _check_outcomes(self, outcomes: list[object]) -> None:
        summary = ", ".join(str(outcome)[:40] for outcome in outcomes)
        self._trace.note(f"library {self.key.decode()}", "receives", summary)
        for command, outcome in zip(self._commands, outcomes, strict=True):
            if command.args[1] == QUEUE:
                self._check_queue(command, outcome)
                continue
            counts = command.name == "INCR"
            if isinstance(outcome, Refused):
                continue
            self._possible += counts
            if isinstance(outcome, ReplyError) or not isinstance(outcome, RaftkvError | int | bytes | None):
                raise Violation("known errors", f"the library returns {outcome!r} of {command.name} {self.key!r}")
            if isinstance(outcome, RaftkvError):
                continue
            value = int(outcome or 0)
            if not self._highest + counts <= value <= self._possible:
                raise Violation(
                    "counters",
                    f"{command.name} {self.key!r} of the library gives {value} after {self._highest}; "
                    f"{self._possible} may have happened",
                )
            self._highest = value
            self.answered += counts
        self._commands = []

    def _check_queue(self, command: AnyCommand, outcome: object) -> None:
        effects = self._model.effects
        element = command.args[2]
        match outcome:
            case int(length) if command.name == "RPUSH" and effects.get(element, (0, None))[1] == length:
                pass
            case Refused() if command.name == "RPUSH" and element not in effects:
                self._model.refused.add(element)
            case (bytes(), bytes(popped)) if POPPED + popped in effects:
                self.popped.append(popped)
            case Refused() | None if command.name == "BLPOP":
                pass
            case RaftkvError() if not isinstance(outcome, ReplyError | Refused):
                self.lost += command.name == "BLPOP"
            case _:
                raise Violation("blocking pops", f"{command.name} of {self.key!r} returns {outcome!r}")

    def check(self) -> None:
        """Check the final value of the counter. The commands of an unfinished call may have happened."""
        self.lost += sum(command.name == "BLPOP" for command in self._commands)
        value = int(self._model.string(self.key) or 0)
        possible = self._possible + sum(command.name == "INCR" for command in self._commands)
        if not self._highest <= value <= possible:
            raise Violation(
                "counters",
                f"{self.key!r} is {value}; {self._highest} were acknowledged and {possible} may have happened",
            )


def check_shared(libraries: Sequence[LibraryClient], model: Model) -> None:
    """Check the final value of the shared number, and that the queue has neither lost nor duplicated an element."""
    value = int(model.string(SHARED) or 0)
    counted, possible = sum(library.counted for library in libraries), sum(library.possible for library in libraries)
    if not counted <= value <= possible:
        raise Violation(
            "counters",
            f"{SHARED!r} is {value}; {counted} transactions were acknowledged and {possible} may have happened",
        )
    popped = [element for library in libraries for element in library.popped]
    taken = sum(tag.startswith(POPPED) for tag in model.effects)
    lost = sum(library.lost for library in libraries)
    if len(set(popped)) != len(popped) or taken > len(popped) + lost:
        raise Violation(
            "blocking pops", f"{taken} elements were popped, and {sorted(popped)} delivered; {lost} may have been lost"
        )


def new_core(names: tuple[str, ...], schedule: Schedule, rng: random.Random) -> ClientProtocol:
    """Return a client core for the nodes `names` that uses simulated time and randomness."""
    return ClientProtocol(Settings(addresses=addresses(names)), lambda: schedule.now_us / 1_000_000, rng, rng.randbytes)


def answer_of(reply: Reply) -> Answer:
    """Convert a node's reply to the value that a client would decode from RESP."""
    if isinstance(reply, Failure):
        return ReplyError(f"{reply.code} {reply.message}")
    if isinstance(reply, Simple):
        return reply.text.encode()
    if isinstance(reply, list):
        return [answer_of(item) for item in reply]
    if isinstance(reply, SetReply):
        return [answer_of(member) for member in reply.members]
    if isinstance(reply, (Pairs, Named)):
        return [[answer_of(half) for half in pair] for pair in reply.pairs]
    if isinstance(reply, dict):
        return {answer_of(key): answer_of(value) for key, value in reply.items()}
    if isinstance(reply, (Pushes, Verbatim, Muted)):
        raise TypeError("this client asks for no such thing")
    return None if isinstance(reply, NoArray) else reply
