"""The sans-I/O protocol of a dedicated connection, which supports commands that change connection state.

A pooled call may use any connection. Here MULTI, WATCH, READONLY and SUBSCRIBE apply to one specific connection.

Invariants:
- Outside WATCH and MULTI, reads and writes behave like pooled calls: they fail over to another node, and a write is
  applied at most once.
- A broken connection loses its watched keys and open transaction. Nothing was applied unless EXEC had been sent, in
  which case the outcome is `Uncertain`. A transaction is never restarted automatically.
- A command that has an effect but is sent outside a session, such as PUBLISH or BLPOP, is resent only if the node
  refused it.
- In a sharded cluster, the connection moves to the group of a WATCH, of the first key in MULTI, of a blocking command or
  of a shard channel. Other reads and writes leave it where it is.
"""

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from typing import Final

from raftkv.client.command import AnyCommand, Command, Kind
from raftkv.client.protocol import (
    Broken,
    ClientProtocol,
    Close,
    Effect,
    Exchange,
    Outcome,
    Pause,
    Slot,
    kind_of,
    own_command_rows,
)
from raftkv.client.replies import Answer, as_is, as_list, encode_request
from raftkv.client.retry import REFUSALS
from raftkv.client.shards import fan_out, routing
from raftkv.client.url import DATABASES, LONGEST_TIMEOUT_S
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, Unavailable, Uncertain

ReplyFlow = Generator[Effect, Outcome, Answer | RaftkvError]
"""A flow that returns the reply, which may be an error reply, or the error that prevented one."""

_ON_CONNECTION: Final = frozenset({
    "AUTH", "CLIENT", "DISCARD", "HELLO", "MULTI", "PING", "PSUBSCRIBE", "READONLY", "READWRITE", "RESET", "ROLE",
    "SELECT", "SSUBSCRIBE", "SUBSCRIBE", "UNWATCH", "WATCH",
})  # fmt: skip
"""Commands that affect only the connection. Their effect ends with it, so they are safe to retry on another."""
_UNSUBSCRIBE: Final = frozenset({"PUNSUBSCRIBE", "SUNSUBSCRIBE", "UNSUBSCRIBE"})
_DATABASES: Final = frozenset(b"%d" % number for number in range(DATABASES))
_STREAMS: Final = frozenset({"MONITOR", "PSYNC", "SYNC"})
_SUBSCRIBED: Final = frozenset({b"psubscribe", b"ssubscribe", b"subscribe"})


@dataclass(frozen=True, slots=True)
class CommandInfo:
    """The server's description of a command. A `blocking` command may wait as long as its arguments say."""

    kind: Kind
    blocking: bool


class DedicatedProtocol:
    """Tracks the state of one dedicated connection and runs commands on it.

    Args:
        core: Finds and connects to nodes.
        slot: The slot to use exclusively.
    """

    def __init__(self, core: ClientProtocol, slot: Slot) -> None:
        self.core = core
        self._slot = slot
        self.known: dict[str, CommandInfo] = {}
        """The server's commands by upper-case name. Empty until a node has been reached."""
        self.in_transaction = False
        self.watching = False
        self._queued_database: int | None = None
        self._has_queued = False
        self._must_abort = False
        """Whether a command of the open transaction was refused here, so that the node has only the others."""

    @property
    def bound(self) -> bool:
        """Whether the connection holds state that a reconnection would lose."""
        return self.in_transaction or self.watching

    def reach(self, timeout_s: float) -> ReplyFlow:
        """Connect and load the command table. Return None on success, or `Unavailable`."""
        problem = yield from self._reach(self.core.clock() + timeout_s)
        return None if problem is None else Unavailable(f"{problem}; no node was reached within {timeout_s:g} s")

    def say(self, args: Sequence[bytes], timeout_s: float) -> ReplyFlow:
        """Send a command and return its reply or error.

        Args:
            args: The command name and its arguments.
            timeout_s: Seconds allowed. Once sent, a blocking command waits as long as its arguments say.
        """
        command: AnyCommand = Command(tuple(args), Kind.OTHER, as_is)
        refused = _unsupported(command)
        if refused is not None:
            return refused
        deadline_s = self.core.clock() + timeout_s
        if self._must_abort and command.name == "EXEC":
            if (yield from self._send_bound(Command((b"DISCARD",), Kind.OTHER, as_is), timeout_s)) != b"OK":
                yield from self.core.leave(self._slot)
            return ReplyError("EXECABORT Transaction discarded because of previous errors.")
        if self.bound:
            return (yield from self._prepare_bound(command, deadline_s)) or (
                yield from self._send_bound(command, timeout_s)
            )
        if self.core.has_failed or self._slot.address is None:
            yield from self._move_for(command)
        try:
            problem = yield from self._reach(deadline_s)
        except ReplyError:  # the node wants a login, which this command may give
            if (login := _login_in(args)) is None:
                raise
            problem = yield from self._reach_as(login, deadline_s)
        if problem is not None:
            return Unavailable(
                f"{problem}; no node was reached within {timeout_s:g} s, and {command.name} did not happen"
            )
        known = self.known.get(command.name, CommandInfo(Kind.OTHER, False))
        is_for_all = fan_out.name_of(command, self.core.database) is not None
        if known.blocking or not (is_for_all or known.kind in (Kind.READ, Kind.WRITE)):
            return (yield from self._send_at_owner(command, timeout_s, deadline_s, known.blocking))
        command = Command(command.args, known.kind, as_is)
        [outcome] = yield from routing.perform(
            self.core, self._slot, [command], max(deadline_s - self.core.clock(), 0.001)
        )
        said: Answer | RaftkvError = outcome
        return said

    def pipelined(self, commands: Sequence[Sequence[bytes]]) -> list[AnyCommand] | None:
        """Return `commands` with their kinds if all can run as one pooled call, or else None."""
        batch: list[AnyCommand] = []
        for args in commands:
            known = self.known.get(args[0].decode("utf-8", "replace").upper())
            if self.bound or known is None or known.blocking or known.kind not in (Kind.READ, Kind.WRITE):
                return None
            batch.append(Command(tuple(args), known.kind, as_is))
        return batch

    def listen(self) -> ReplyFlow:
        """Wait for the next message on a subscribed connection."""
        outcome = yield Exchange(b"", 1, LONGEST_TIMEOUT_S)
        if isinstance(outcome, list):
            return outcome[0]
        yield from self.core.leave(self._slot)
        return Unavailable(outcome.reason if outcome is not None else "there was no message")

    def forget(self) -> None:
        """Clear the WATCH and MULTI state."""
        self.in_transaction = self.watching = self._has_queued = self._must_abort = False
        self._queued_database = None

    # Groups.

    def _move_to(self, group: str) -> Generator[Effect, Outcome]:
        if group != self.core.group:
            self.core, self._slot.address = self.core.of_group(group), None
            self._slot.session.renew()
            yield Close()

    def _move_for(self, command: AnyCommand) -> Generator[Effect, Outcome]:
        """Disconnect if the keys of `command` are in another group, so that the next connection goes there."""
        if routing.slots_in(self.core, command):
            yield from self._move_to(routing.group_of(self.core, command))

    def _prepare_bound(self, command: AnyCommand, deadline_s: float) -> ReplyFlow:
        """Take an empty transaction to the group of `command`. Return None, or why `command` is not sent."""
        if self.core.map.is_split and fan_out.name_of(command, self.core.database):
            self._must_abort |= self.in_transaction
            return InvalidRequest(
                f"{command.name} concerns all groups and was not sent; use it outside WATCH and MULTI"
            )
        if not (self.watching or self._has_queued or self._slot.address is None):
            yield from self._move_for(command)
            if self._slot.address is None and (yield from self._reach(deadline_s)) is None:
                answer, _ = yield from self.core.ask(
                    self._slot, encode_request((b"MULTI",)), self.core.left_s(deadline_s)
                )
                if answer != b"OK":
                    yield from self.core.leave(self._slot)
        self._has_queued |= self.in_transaction
        return None

    def _send_at_owner(self, command: AnyCommand, timeout_s: float, deadline_s: float, blocking: bool) -> ReplyFlow:
        """Like `_send_without_session`, at the group that owns the keys of `command`."""
        while True:
            yield from self._move_for(command)
            if self._slot.address is None and (problem := (yield from self._reach(deadline_s))) is not None:
                return Unavailable(f"{problem}; {command.name} did not happen")
            known = self.core.map.ranges, self._slot.map_reply is None
            answer = yield from self._send_without_session(command, deadline_s, blocking)
            if self.core.cluster is None or not routing.may_move(answer):
                return answer
            self._slot.address, deadline_s = None, self.core.clock() + timeout_s
            yield from self._reach(deadline_s)  # the handshake learns the map
            if known == (self.core.map.ranges, self._slot.map_reply is None):
                return answer

    # Sending.

    def _send_bound(self, command: AnyCommand, timeout_s: float) -> ReplyFlow:
        """Send a command inside WATCH or MULTI, where failover is impossible."""
        known = self.known.get(command.name, CommandInfo(Kind.OTHER, False))
        reason = "it was closed"
        if self._slot.address is not None:
            attempt_timeout_s = LONGEST_TIMEOUT_S if known.blocking and not self.in_transaction else timeout_s
            outcome = yield Exchange(encode_request(command.args), 1, attempt_timeout_s)
            if isinstance(outcome, list):
                return self._track_state(command, outcome[0])
            reason = outcome.reason if outcome is not None else reason
            yield from self.core.leave(self._slot)
            without_effect = known.kind is Kind.READ or command.name in _ON_CONNECTION
            may_have_happened = command.name == "EXEC" if self.in_transaction else not without_effect
            if may_have_happened:
                what = "the transaction" if self.in_transaction else command.name
                self.forget()
                return Uncertain(f"the connection broke ({reason}); {what} may have happened")
        lost = "its open transaction did not happen" if self.in_transaction else "its keys are no longer watched"
        self.forget()
        return Unavailable(f"the connection is gone ({reason}), and {lost}; start again")

    def _send_without_session(self, command: AnyCommand, deadline_s: float, blocking: bool) -> ReplyFlow:
        """Send a command outside a session. Retry only after a refusal, or if it affects only the connection."""
        failures = 0
        while True:
            attempt_timeout_s = LONGEST_TIMEOUT_S if blocking else max(deadline_s - self.core.clock(), 0.001)
            outcome = yield Exchange(encode_request(command.args), 1, attempt_timeout_s)
            if isinstance(outcome, list):
                answer = self._track_state(command, outcome[0])
                if not (isinstance(answer, ReplyError) and answer.code in REFUSALS):
                    return answer
                reason = str(answer)
            else:
                reason = outcome.reason if isinstance(outcome, Broken) else "there was no answer"
            yield from self.core.leave(self._slot)
            if not isinstance(outcome, list) and command.name not in _ON_CONNECTION:
                return Uncertain(f"the connection broke ({reason}); {command.name} may have happened")
            failures += 1
            yield from self._pause(failures, deadline_s)
            problem = yield from self._reach(deadline_s)
            if problem is not None:
                return Unavailable(f"{reason}; {command.name} did not happen")

    def _reach(self, deadline_s: float) -> Generator[Effect, Outcome, str | None]:
        """Connect and load the command table. Return None on success, or the reason for the failure."""
        slot, failures = self._slot, 0
        problem: str | None = "no node was tried"
        while (left_s := deadline_s - self.core.clock()) > 0:
            if not self.known:
                yield from self._move_to(self.core.map.default)
            core = self.core
            problem = yield from core.connect(slot, left_s)
            if problem is None and self.known:
                return None
            if problem is None:
                answer, problem = yield from core.ask(slot, encode_request((b"COMMAND",)), left_s)
                if isinstance(answer, ReplyError) and answer.code == "NOPERM":
                    answer = [*own_command_rows().values()]
                if problem is None:
                    self.known = commands_in(answer)
                    return None if self.known else f"{slot.address} did not list its commands: {str(answer)[:200]}"
            failures += 1
            if core.is_hopeless(failures):
                break
            yield from self._pause(failures, deadline_s)
        return problem

    def _reach_as(self, login: tuple[bytes, bytes], deadline_s: float) -> Generator[Effect, Outcome, str | None]:
        self.core.log_in(login)
        try:
            return (yield from self._reach(deadline_s))
        except ReplyError:
            self.core.log_in(None)
            raise

    def _pause(self, failures: int, deadline_s: float) -> Generator[Effect, Outcome]:
        seconds = min(self.core.topology.pause_s(failures, 1.0), deadline_s - self.core.clock())
        if seconds > 0:
            yield Pause(seconds)

    # Replies.

    def _track_state(self, command: AnyCommand, answer: Answer) -> Answer | RaftkvError:
        """Update the connection state from `answer` and return the outcome. A login survives reconnections."""
        self._track_database(command, answer)
        match command.name:
            case "EXEC" | "DISCARD" | "RESET":
                self.forget()
                if command.name == "RESET":
                    self.core.log_in(None)
            case "AUTH" | "HELLO" if not isinstance(answer, ReplyError) and answer != b"QUEUED":
                login = _login_in(command.args)
                if login is not None:
                    self.core.log_in(login)
            case "MULTI" if answer == b"OK":
                self.in_transaction = True
            case "WATCH" if answer == b"OK":
                self.watching = True
            case "UNWATCH" if answer == b"OK":
                self.watching = False
        if isinstance(answer, ReplyError) and answer.code == "UNCERTAIN":
            return Uncertain(str(answer))
        return answer

    def _track_database(self, command: AnyCommand, answer: Answer) -> None:
        """Have later connections select the database that this one is in."""
        if command.name == "SELECT" and answer == b"OK":
            self.core.database = int(command.args[1])
        elif command.name == "SELECT" and answer == b"QUEUED" and command.args[1] in _DATABASES:
            self._queued_database = int(command.args[1])
        elif command.name == "EXEC" and isinstance(answer, list) and self._queued_database is not None:
            self.core.database = self._queued_database
        elif command.name == "RESET" and not isinstance(answer, ReplyError):
            self.core.database = 0


def _login_in(args: Sequence[bytes]) -> tuple[bytes, bytes] | None:
    """Return the (user, password) in an AUTH or HELLO command, or None."""
    if args[0].upper() == b"AUTH" and len(args) in (2, 3):
        return (b"default", args[1]) if len(args) == 2 else (args[1], args[2])
    if args[0].upper() != b"HELLO":
        return None
    for place in range(2, len(args) - 2, 2):  # every option before AUTH takes one argument
        if args[place].upper() == b"AUTH":
            return args[place + 1], args[place + 2]
    return None


def commands_in(answer: Answer) -> dict[str, CommandInfo]:
    """Parse a COMMAND reply, including subcommands under names such as ``CLIENT LIST``."""
    found: dict[str, CommandInfo] = {}
    for row in as_list(answer) if isinstance(answer, list) else []:
        match row:
            case [bytes(name), int(), list(flags), *rest]:
                upper = name.decode("utf-8", "replace").upper().replace("|", " ")
                found[upper] = CommandInfo(kind_of(row), b"blocking" in flags)
                if len(rest) > 6:
                    found |= commands_in(rest[6])
    return found


def subscribed(answer: Answer) -> bool:
    """Return whether `answer` confirms a subscription."""
    return isinstance(answer, list) and bool(answer) and isinstance(answer[0], bytes) and answer[0] in _SUBSCRIBED


def _unsupported(command: AnyCommand) -> RaftkvError | None:
    """Return an error if `command` would break the rule of one reply per command, or else None."""
    if command.name in _UNSUBSCRIBE:
        return InvalidRequest("there is no subscription to end: SUBSCRIBE shows messages until it is interrupted")
    if command.name in _STREAMS or [part.upper() for part in command.args[:2]] == [b"CLIENT", b"REPLY"]:
        what = command.name if command.name in _STREAMS else "CLIENT REPLY"
        return InvalidRequest(f"{what} is not supported here: each command must have exactly one reply")
    return None
