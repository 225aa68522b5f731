"""One call, from its first byte to its outcome, as steps that a shell carries out.

`Core.perform` is a generator. It yields what is to be done (`Open`, `Exchange`, `Pause`, `Close`) and is sent what came of it; what it
returns are the outcomes of the commands. So the order of things is written once, top to bottom, for threads and for asyncio, and a test
plays the network. The clock and the randomness are handed in.

A `Lane` is one place in the pool: a connection, when there is one, and the session that outlives it. One call at a time uses a lane.

A call goes to the leader, or where reads are spread, to the node that the policy of its view has chosen. The nodes are asked now and then,
with the calls, who is a member and who leads.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final, Literal

from raftkv.client.call import REFUSALS, UNDER_REPLICATED, Call
from raftkv.client.command import AnyCommand, Kind
from raftkv.client.policies import Policy
from raftkv.client.replies import Answer, encode_request
from raftkv.client.routes import Routes
from raftkv.client.session import Session
from raftkv.client.url import Address, Settings
from raftkv.client.view import PLAIN, Seen, Told, View, reads_request, writes_request
from raftkv.errors import InvalidRequest, ReplyError, Unavailable

CLOSED: Final = "this client has been closed"
CONNECT_S: Final = 1.0
"""How long one node may take to accept a connection while there are others."""
KEEP_ALIVE_S: Final = 10
"""How long TCP hears nothing before it asks whether the machine of a node is still there. Else a call that waits for an element for an hour
would not notice that it is gone."""
_SHORTEST_STEP_S: Final = 0.001
WHO: Final = encode_request((b"ROLE",)) + encode_request((b"CLUSTER", b"SLOTS"))
"""Asks who leads, and who the members are: two answers."""
_INDEX: Final = encode_request((b"RAFTKV.INDEX",))
_SCRIPTS: Final = (b"eval", b"evalsha")
"""What may write although it does not say so, since that depends on the script."""
_DENIED: Final = frozenset({"NOAUTH", "NOPERM", "NOPROTO", "WRONGPASS"})
"""Codes of errors in a greeting that no other node would take back."""


@dataclass(frozen=True, slots=True)
class Open:
    """Connect to `address`, in place of the connection that there may be. The answers may be the host, as a number, and the port that this
    has led to."""

    address: Address
    timeout_s: float


@dataclass(frozen=True, slots=True)
class Exchange:
    """Send `data` and wait for `count` answers. While bytes move, `timeout_s` starts again, for up to `limit_s` in all."""

    data: bytes
    count: int
    timeout_s: float
    limit_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Listen:
    """Wait for answers that were not asked for; none when none came in time."""

    timeout_s: float


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Close:
    """Close the connection, if there is one."""


@dataclass(frozen=True, slots=True)
class Broken:
    """There is no connection (any more), for this reason; `answers` are those that had come."""

    reason: str
    answers: list[Answer] = field(default_factory=list)


Effect = Open | Exchange | Listen | Pause | Close
Outcome = list[Answer] | Broken | None
"""The answers to an `Exchange`, or what a `Listen` heard; None for everything else that went well."""
Flow = Generator[Effect, Outcome, list[Any]]
_Step = Generator[Effect, Outcome, str | None]
"""Returns why it has to be tried again, if so."""


class Lane:
    """One place in the pool. `address` is the node that it is connected to, None when it is not, `aim` the one that its next connection is
    to lead to, if that matters, `told` what the connection was told, and `ended` why there will never be another, if so."""

    __slots__ = ("address", "aim", "ended", "session", "told")

    def __init__(self, session: Session) -> None:
        self.session = session
        self.address: Address | None = None
        self.aim: Address | None = None
        self.ended: str | None = None
        self.told = Told()


def place_for(lanes: Sequence[Lane], aim: Address | None, room: bool) -> int | None:
    """Which of `lanes`, that used last at the end, is for a call that wants to go to `aim`: one that is connected to it, or to nobody. Else
    None, for another lane, if there is `room`; or the one that was not used for longest, which has to connect anew."""
    if aim is None and lanes:
        return len(lanes) - 1
    for wanted in (aim, None):
        for position in reversed(range(len(lanes))):
            if lanes[position].address == wanted:
                return position
    return None if room else 0


class Core:
    """What all calls of one client share. A shell calls nothing here from two threads at once.

    Args:
        settings: what the client was told.
        clock: the time in seconds; monotonic.
        rng: for pauses, and where to begin.
        draw: random bytes for the names of sessions.
        protocol: which RESP the nodes answer in. What methods make of answers is made of RESP3.
    """

    def __init__(
        self,
        settings: Settings,
        clock: Callable[[], float],
        rng: random.Random,
        draw: Callable[[int], bytes],
        protocol: Literal[2, 3] = 3,
    ) -> None:
        self.settings = settings
        self.clock = clock
        self.routes = Routes(settings.addresses, rng.randrange(len(settings.addresses)), settings.discover)
        self.sessions: bool | None = None
        """Whether the nodes know sessions, and the rest of raftkv's own commands; None until one has told."""
        self.cluster: bytes | None = None
        """The id of the cluster that the client belongs to, which is that of the first node that told one. An address may lead into another
        cluster some day, where all data is different: no node of that is ever asked."""
        self.ended: str | None = None
        """Why no node will be reached any more, if so. What is under way with one is then the last that is tried."""
        self.seen = Seen()
        self._rng = rng
        self._draw = draw
        self._protocol = protocol
        self._kinds: dict[str, Kind] = {}
        self.log_in(None)

    def log_in(self, login: tuple[bytes, bytes] | None) -> None:
        """Give every node that is connected to from now on this name and password; None: those of the settings, if there are any."""
        settings = self.settings
        if login is None and settings.password is not None:
            login = settings.username.encode(), settings.password.encode()
        self._login = login

    def lane(self) -> Lane:
        """A new place in the pool."""
        return Lane(Session(self._draw))

    # A call.

    def aim(self, commands: Sequence[AnyCommand], view: View) -> Address | None:
        """Where a call should go, as far as that matters."""
        policy = self._policy(commands, view)
        return self.routes.leader if policy is None else self.routes.spread(policy, self.clock(), self._rng)

    def _policy(self, commands: Sequence[AnyCommand], view: View) -> Policy | None:
        """How a call is spread over the nodes, if it is. One that has an effect is for the leader."""
        if view.spread is None:
            return None
        kinds = (self._kinds.get(command.name, command.kind) for command in commands)
        return view.spread if all(kind.harmless for kind in kinds) else None

    def perform(self, lane: Lane, commands: Sequence[AnyCommand], timeout_s: float, view: View = PLAIN) -> Flow:
        """Do `commands`, in order.

        Args:
            lane: where; nobody else uses it meanwhile.
            commands: what.
            timeout_s: how long all of it may take, besides what commands wait for.
            view: what is asked for beyond them.

        Returns:
            What each command was answered, in the type that its method returns, or the error to raise.

        Raises:
            ReplyError: the client is not let in, and nothing has happened, nor may it still.
        """
        deadline_s = self.clock() + timeout_s + sum(command.waits_s for command in commands)
        call: Call | None = None
        finished = False
        try:
            reason = None
            if any(command.kind is Kind.UNKNOWN for command in commands):
                reason = yield from self.learn_kinds(lane, commands, deadline_s)
            if reason is None:
                commands = [self.with_kind(command) for command in commands]
                call = Call(commands, None if self.sessions is False else lane.session, view, self._policy(commands, view))
                reason = yield from self._finish(lane, call, deadline_s, timeout_s)
            finished = True
        except ReplyError as error:
            if call is None or not call.begun:
                raise
            reason, finished = str(error), True
            call.refusal = error
        finally:
            if not finished:  # cancelled, interrupted or refused: what was sent may happen, and its answers may come
                lane.address = None
                if not lane.session.opened:  # a name is asked to be opened once
                    lane.session.renew()
                if call is not None:
                    call.settle()
        if call is not None and call.refusal is not None and not call.floats:
            reason = str(call.refusal)  # what a node said tells more than that none answered after it
        late = self.ended or (f"{reason}; there was no outcome within {timeout_s:.3g} s" if timeout_s > 0 else "no time was left")
        if call is None:
            return [Unavailable(late)] * len(commands)
        if not call.over:
            call.give_up(late)
        return call.outcomes

    def _finish(self, lane: Lane, call: Call, deadline_s: float, reserve_s: float) -> _Step:
        """Have an outcome for all; of the time that is left, `reserve_s` are not for what commands wait for."""
        while not call.over:
            reason = yield from self.insist(partial(self._advance, lane, call, reserve_s), deadline_s)
            if reason is not None:
                return reason
        return None

    def insist(self, step: Callable[[float], _Step], deadline_s: float) -> _Step:
        """Do `step`, which is told how many seconds are left, again until it tells no problem, with pauses; its last problem when there is
        no more time. The last try may have had only a moment, so what the first half of the time ended with is told too."""
        reason = earlier = "no node was asked"
        failures = 0
        half_s = (deadline_s - self.clock()) / 2
        while (left_s := deadline_s - self.clock()) > 0:
            problem = yield from step(left_s)
            if problem is None:
                return None
            if self.ended is not None:
                return self.ended
            reason, earlier = problem, problem if left_s > half_s or not failures else earlier
            failures += 1
            seconds = min(self.routes.pause_s(failures, self._rng.random()), deadline_s - self.clock())
            if seconds > 0:
                yield Pause(seconds)
        return reason if reason == earlier else f"{reason} (before that: {earlier})"

    def _advance(self, lane: Lane, call: Call, reserve_s: float, left_s: float) -> _Step:
        """Send what can be sent now, and take the answers."""
        end_s = self.clock() + left_s
        wait_s = left_s - reserve_s
        problem = yield from self.connect(lane, left_s, call.policy)
        if problem is None and self.sessions is None and call.view != PLAIN:
            problem = yield from self._recognise(lane, self.left_s(end_s))
        if problem is None and call.needs_session:
            problem = yield from self._open_session(lane, self.left_s(end_s))
            if self.sessions is False:
                call.without_sessions()
        if problem is not None:
            return problem
        if self.sessions is False and call.view != PLAIN:
            call.refuse(InvalidRequest("these nodes are none of raftkv: they cannot promise what reading, writing or spreading ask for"))
            return None
        left_s = end_s - self.clock()
        if left_s <= 0:  # what is not sent surely does not happen
            return f"{lane.address} took all of the time to let the client in"
        # What it took until here is no part of the wait, as long as enough is left for the answer behind that.
        wait_s = min(wait_s, left_s - reserve_s / 2)
        data, count = call.next_request(wait_s)
        waits_s = max(min(call.waits_s, wait_s), 0.0)
        patience_s = waits_s + self._patience_s(left_s - waits_s) if call.repeatable else left_s
        sent_s = self.clock()
        outcome = yield from self._exchange(lane, call, data, count, patience_s, left_s)
        if isinstance(outcome, Broken):
            if self.clock() >= sent_s + patience_s:
                self.seen.lose()  # the node may wait for an entry that went with a leader, and will never come
            yield from self.leave(lane)
            problem = call.answered(outcome.answers, broken=outcome.reason)
        else:
            problem = call.answered(outcome or [])
            if call.elsewhere:
                yield from self.leave(lane)
            elif lane.address is not None:
                now_s = self.clock()
                self.routes.answered(lane.address, now_s, None if call.policy is None else now_s - sent_s)
        return None if call.over else problem

    def _exchange(
        self, lane: Lane, call: Call, data: bytes, count: int, patience_s: float, left_s: float
    ) -> Generator[Effect, Outcome, Outcome]:
        """Send the commands of `call`, behind what the connection has to be told of its view; the answers to the commands.

        A node that is behind may refuse a read and tell an index from before what that was to see. So where no index was known, one
        that is told behind a refusal does not count."""
        told, seen, view = lane.told, self.seen, call.view
        call_reads, call_writes = call.reads, call.writes
        reads = reads_request(view, seen) if call_reads else told.reads
        writes = writes_request(view, patience_s) if call_writes else told.writes
        words = [*([reads] if reads != told.reads else []), *([writes] if writes != told.writes else [])]
        asks = (call_reads and view.reads == "session") or (call_writes and seen.index is not None)
        lost, knew = seen.lost, seen.index is not None
        data = b"".join(map(encode_request, words)) + data + (_INDEX if asks else b"")
        outcome = yield Exchange(data, len(words) + count + asks, patience_s, left_s)
        answers = outcome.answers if isinstance(outcome, Broken) else outcome or []
        confirmed, answers = answers[: len(words)], answers[len(words) :]
        for answer in confirmed:
            if answer != b"OK":
                return Broken(f"a node answered {str(answer)[:200]}")
        told.reads, told.writes = reads, writes
        index = answers.pop() if len(answers) > count else None
        refused = sum(isinstance(answer, ReplyError) and answer.code in REFUSALS for answer in answers)
        if isinstance(index, int) and (knew or not refused):
            seen.learn(index, lost)
        elif call_writes or (asks and refused < len(answers)):
            seen.lose()
        return Broken(outcome.reason, answers) if isinstance(outcome, Broken) else answers

    def _recognise(self, lane: Lane, left_s: float) -> _Step:
        """Learn whether the nodes know what a view may ask for. Others would do the commands without it."""
        answer, problem = yield from self.ask(lane, encode_request((b"RAFTKV.READ",)), left_s)
        if problem is None and isinstance(answer, ReplyError) and answer.code != "ERR":
            yield from self.leave(lane)
            return str(answer)
        if problem is None:
            self.sessions = not isinstance(answer, ReplyError)
        return problem

    def left_s(self, end_s: float) -> float:
        """How many seconds a step may take that has to be over at `end_s`; when that has passed, so few that it fails."""
        return max(end_s - self.clock(), _SHORTEST_STEP_S)

    def _patience_s(self, left_s: float) -> float:
        """How long to wait for one node: not to the very end while another might answer."""
        return left_s / 2 if len(self.routes.addresses) > 1 and left_s > 0.2 else left_s

    # Kinds.

    def learn_kinds(self, lane: Lane, commands: Sequence[AnyCommand], deadline_s: float) -> _Step:
        """Have a kind for each of `commands`; why not, if there is none in time."""
        return (yield from self.insist(partial(self._learn_kinds, lane, commands), deadline_s))

    def with_kind(self, command: AnyCommand) -> AnyCommand:
        """`command` with what has been learnt of it. The kind of one that nodes do not know stays unknown."""
        return command if command.kind is not Kind.UNKNOWN else replace(command, kind=self._kinds.get(command.name, Kind.UNKNOWN))

    def _learn_kinds(self, lane: Lane, commands: Sequence[AnyCommand], left_s: float) -> _Step:
        """Ask a node what it knows of the commands that nothing is known of."""
        unknown = (command.name for command in commands if command.kind is Kind.UNKNOWN)
        names = list(dict.fromkeys(name for name in unknown if name not in self._kinds))
        if not names:
            return None
        end_s = self.clock() + left_s
        problem = yield from self.connect(lane, left_s)
        if problem is not None:
            return problem
        request = encode_request((b"COMMAND", b"INFO", *(name.encode("utf-8", "replace") for name in names)))
        answer, problem = yield from self.ask(lane, request, self.left_s(end_s))
        if problem is None and isinstance(answer, list):
            self._kinds.update({name: kind_of(row) for name, row in zip(names, answer, strict=False)})
        return problem or (None if all(name in self._kinds for name in names) else f"a node answered {str(answer)[:200]}")

    # Connections.

    def connect(self, lane: Lane, left_s: float, policy: Policy | None = None) -> _Step:
        """Have a connection: to the leader, if it is known and one of the nodes that the client knows, else to any node; or to the node
        that `policy` chooses. Now and then the node is asked who the members are."""
        end_s = self.clock() + left_s
        strays = False
        if lane.address is None:
            aim, lane.aim = lane.aim, None
            if aim is None:
                now_s = self.clock()
                aim = self.routes.pick(now_s) if policy is None else self.routes.spread(policy, now_s, self._rng)
            problem = yield from self._greet(lane, aim, left_s)
            if problem is not None:
                return problem
            strays = policy is None and self.routes.leader != lane.address
        if not (strays or self.routes.is_due(self.clock())):
            return None
        problem = yield from self._look_around(lane, self.left_s(end_s))
        leader = self.routes.leader
        if problem is None and strays and leader is not None and leader != lane.address:
            return (yield from self._greet(lane, leader, self.left_s(end_s)))
        return problem

    def _look_around(self, lane: Lane, left_s: float) -> _Step:
        """Ask who leads, and who the members are."""
        address = lane.address
        self.routes.asks(self.clock())
        outcome = yield Exchange(WHO, 2, self._patience_s(left_s))
        if not isinstance(outcome, list) or address is None:
            yield from self.leave(lane)
            return outcome.reason if isinstance(outcome, Broken) else "there was no answer"
        role, slots = outcome
        self.routes.told(members_in(slots), self.clock())
        leader = _leader_in(role, address)
        if leader == address or (leader is not None and self.routes.worth_following(leader, self.clock())):
            self.routes.leads(leader)
        else:
            self.routes.follows(address)
        return None

    def _greet(self, lane: Lane, address: Address, left_s: float) -> _Step:
        lane.address = None
        most_s = left_s if len(self.routes.addresses) == 1 else CONNECT_S
        end_s = self.clock() + left_s
        outcome = yield Open(address, min(left_s, most_s))
        match outcome:
            case [bytes(host), int(port)]:
                self.routes.leads_to(address, Address(host.decode("ascii", "replace"), port))
        if not isinstance(outcome, Broken):
            outcome = yield Exchange(self._hello(), 1, min(self.left_s(end_s), most_s))
        answer = outcome[0] if isinstance(outcome, list) else None
        reason = outcome.reason if isinstance(outcome, Broken) else str(answer)
        if isinstance(answer, dict | list):
            foreign = self._foreign(answer)
            if foreign is None:
                lane.address = address
                lane.told = Told()
                if _told_in(answer, b"role") == b"master":
                    self.routes.leads(address)
                else:
                    self.routes.follows(address)
                return None
            reason = foreign
        yield Close()
        self.routes.failed(address, self.clock())
        if isinstance(answer, ReplyError) and answer.code in _DENIED:
            raise answer
        return f"{address}: {reason}"

    def _foreign(self, answer: dict[Answer, Answer] | list[Answer]) -> str | None:
        """Why the node that answered HELLO so is none of the client's cluster; None if it is one."""
        told = _told_in(answer, b"cluster")
        cluster = told if isinstance(told, bytes) and told else None
        if self.cluster is None:
            self.cluster = cluster
        if cluster == self.cluster:
            return None
        found, own = ((name or b"").decode("ascii", "replace")[:64] for name in (cluster, self.cluster))
        return f"it is a node of {f'the cluster {found}' if found else 'no raftkv cluster'}, and the client belongs to the cluster {own}"

    def _hello(self) -> bytes:
        login = () if self._login is None else (b"AUTH", *self._login)
        return encode_request((b"HELLO", b"%d" % self._protocol, *login))

    def ask(self, lane: Lane, request: bytes, left_s: float) -> Generator[Effect, Outcome, tuple[Answer, str | None]]:
        """Send a request that has no effect; its answer, or why there is none."""
        outcome = yield Exchange(request, 1, self._patience_s(left_s))
        if isinstance(outcome, list):
            return outcome[0], None
        yield from self.leave(lane)
        return None, outcome.reason if outcome is not None else "there was no answer"

    def leave(self, lane: Lane) -> Generator[Effect, Outcome, None]:
        """Do without the node that the lane is connected to, for now."""
        if lane.address is not None:
            self.routes.failed(lane.address, self.clock())
        lane.address = None
        yield Close()

    def _open_session(self, lane: Lane, left_s: float) -> _Step:
        answer, problem = yield from self.ask(lane, lane.session.opening(), left_s)
        if answer == b"OK" or (isinstance(answer, ReplyError) and answer.code == UNDER_REPLICATED):
            self.sessions = lane.session.opened = True
            return None
        # The request may take effect yet. Under a name that is in use by then it could bring back a session that was forgotten.
        lane.session.renew()
        if problem is not None:
            return problem
        if self.sessions is None and isinstance(answer, ReplyError) and answer.code == "ERR":
            self.sessions = False
            return None
        if isinstance(answer, ReplyError) and answer.code in REFUSALS:
            yield from self.leave(lane)
        return f"a node answered {str(answer)[:200]}"


def kind_of(row: Answer) -> Kind:
    """The kind of a command, from what COMMAND INFO tells of it. That of a container is that of what it has for keys."""
    if not isinstance(row, list) or len(row) < 3 or not isinstance(row[2], list):
        return Kind.UNKNOWN
    flags = row[2]
    for one in row[9] if len(row) > 9 and isinstance(row[9], list) else ():
        match one:
            case [_, _, list(inner), int(first_key), *_] if first_key:
                flags = [*flags, *inner]
    if b"readonly" in flags:
        return Kind.READ
    if b"write" in flags or row[0] in _SCRIPTS:
        return Kind.BLOCKING if b"blocking" in flags else Kind.WRITE
    return Kind.OTHER


def _told_in(answer: dict[Answer, Answer] | list[Answer], field: bytes) -> Answer:
    """What the answer to HELLO tells as `field`, if it does: it is a map, or in RESP2 a list of names and values."""
    if isinstance(answer, dict):
        return answer.get(field)
    return next((value for name, value in zip(answer[::2], answer[1::2], strict=False) if name == field), None)


def _leader_in(answer: Answer, asked: Address) -> Address | None:
    """The leader that the answer of `asked` to ROLE names."""
    match answer:
        case [b"master", *_]:
            return asked
        case [b"slave", bytes(host), int(port), *_] if host and 0 < port < 65536:
            return Address(host.decode("utf-8", "replace"), port)
        case _:
            return None


def members_in(answer: Answer) -> list[Address]:
    """The nodes that the answer to CLUSTER SLOTS names, if each has all of the data."""
    match answer:
        case [[0, 16383, *nodes]]:
            pass
        case _:
            return []
    found = []
    for node in nodes:
        match node:
            case [bytes(host), int(port), *_] if host and 0 < port < 65536:
                found.append(Address(host.decode("utf-8", "replace"), port))
    return found
