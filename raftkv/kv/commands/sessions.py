"""RAFTKV.SESSION and RAFTKV.ONCE: exactly-once writes for client libraries, across retries on any node.

::

    RAFTKV.SESSION id                                open a session; `id` is 16 random bytes in hexadecimal
    RAFTKV.ONCE id sequence floor command [arg …]    apply a write as number `sequence` of the session

When the leader fails, a node retries its clients' writes under its own session. That does not help when the node itself
fails: the client cannot know whether its write was applied. With its own session, the client repeats the request on
another node, with the same sequence number, and gets the original reply.

- A session's commands are applied once each, in sequence order from 1. A duplicate gets the stored reply. A gap or an
  unknown session is refused, without effect.
- `floor` acknowledges the replies up to that number, which are then discarded.
- A blocking pop keeps its sequence number unused while it waits, so that the client can resume waiting on another node.
  Receiving an element or timing out uses the number. So no element is popped for a client that was already sent a
  timeout.
- An argument error is found by the receiving node, but still goes through the log. So every reply except a refusal
  means that the sequence number is used.

The client waits for the reply to RAFTKV.SESSION before it sends a command, so a retried command can never reopen an
evicted session.
"""

import re
from collections.abc import Callable, Sequence
from typing import ClassVar, Final

from raftkv.errors import InvariantBroken
from raftkv.kv.batch import SessionBatch
from raftkv.kv.command import Command, Kind, Spec, Trait, Write
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.declaration import NO_KEYS, build_spec
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Reply, data_bytes, fail
from raftkv.kv.sessions import FORGOTTEN, SESSION_BYTES, SessionChanges
from raftkv.kv.state.keyspace import Changes

_MAY_QUOTE_PASSWORD: Final = re.compile(
    r"(, with args beginning with: ).*|(^unknown subcommand '[^<>]*[<>]).*(?='\. Try)", re.DOTALL
)

NO_SESSION: Final = Failure("NOSESSION", "the session is unknown or has expired; the command had no effect")
GAP: Final = Failure("GAP", "the session's previous command has not been applied; this one had no effect")
REPLY_LOST: Final = Failure("FORGOTTEN", FORGOTTEN.message)
ENDED: Final = Failure("ENDED", "this blocking command has already timed out")
"""The reply to a late attempt of a blocking pop that has already timed out. It stops the node that made the attempt
from waiting on."""

_NAME: Final = re.compile(rb"[0-9A-Fa-f]{%d}" % (2 * SESSION_BYTES))
_NUMBER: Final = re.compile(rb"0|[1-9][0-9]{0,17}")


class SessionCommand(Write, frozen=True, array_like=True, gc=False):
    """A command that reads or changes the table of client sessions."""

    per_database: ClassVar[bool] = False

    def apply(self, changes: Changes) -> Reply:
        """Refuse to run inside a transaction or another session command."""
        fail("session commands cannot be nested in another command")

    def apply_in(self, sessions: SessionChanges, execute: Callable[[bytes], Reply]) -> Reply:
        """Update `sessions` and return the reply. `execute` applies an encoded write, rolling it back if it fails."""
        raise InvariantBroken(f"{type(self).__name__} does not implement applying")


class OpenSession(SessionCommand, frozen=True, array_like=True, gc=False, tag=190):
    """RAFTKV.SESSION. Does nothing if the session is already open."""

    grows = False

    session: bytes

    def apply_in(self, sessions: SessionChanges, execute: Callable[[bytes], Reply]) -> Reply:
        if len(self.session) != SESSION_BYTES:
            return NO_SESSION
        sessions.open(self.session)
        return OK


class Once(SessionCommand, frozen=True, array_like=True, gc=False, tag=191):
    """RAFTKV.ONCE: apply the command if it is next in its session, or return the stored reply if it is a duplicate.

    `command` is an encoded list of one write. If the write failed to parse, `command` is empty and `refusal` is its
    reply. `waits` marks an attempt of a blocking pop whose client keeps waiting if it finds nothing; the sequence
    number then stays unused.
    """

    session: bytes
    sequence: int
    floor: int
    command: bytes
    refusal: Failure | None = None
    waits: bool = False

    def leaves_free(self, reply: Reply) -> bool:
        """Return whether `reply` leaves the sequence number unused."""
        return self.waits and (reply is None or reply == NO_ARRAY)

    def apply_in(self, sessions: SessionChanges, execute: Callable[[bytes], Reply]) -> Reply:
        if not sessions.known(self.session):
            return NO_SESSION
        batch = SessionBatch(0, self.session, self.sequence, self.floor, 1, b"")
        duplicates = sessions.count_duplicates(batch)
        if duplicates == 0:
            reply = execute(self.command) if self.refusal is None else self.refusal
            is_refused = type(reply) is Failure and reply.code == "CLUSTERDOWN"  # only a suspended group logs this
            if not (is_refused or self.leaves_free(reply)):
                sessions.applied(batch, self.sequence, [reply], data_bytes(reply))
            return reply
        if duplicates != 1:
            return GAP
        [reply] = sessions.kept(self.session, self.sequence, 1)
        if (
            isinstance(reply, Failure) and reply.code == FORGOTTEN.code
        ):  # its text depends on the version that stored it
            return REPLY_LOST
        return ENDED if self.leaves_free(reply) else reply


def _session(arg: bytes) -> bytes:
    if _NAME.fullmatch(arg) is None:
        fail(f"the session ID must be {2 * SESSION_BYTES} hexadecimal digits")
    return bytes.fromhex(arg.decode("ascii"))


def loggable(failure: Failure) -> Failure:
    """Return a parser's error as the log may store it: in valid UTF-8, and without a quoted argument that may be the
    password of a misspelled command."""
    message = failure.message.encode("utf-8", "surrogateescape").decode("utf-8", "replace")
    return Failure(failure.code, _MAY_QUOTE_PASSWORD.sub(r"\1\2", message))


def _number(arg: bytes, least: int) -> int:
    if _NUMBER.fullmatch(arg) is None or int(arg) < least:
        fail(f"the sequence number must be an integer of at least {least} and below 10^18")
    return int(arg)


def specs(
    parse: Callable[[Sequence[bytes], Callable[[], int]], Command], encode: Callable[[Sequence[Command]], bytes]
) -> tuple[Spec, ...]:
    """Return the table entries of these commands. The table passes in its own functions, to avoid an import cycle.

    Args:
        parse: parses a nested request, given a function that draws random seeds.
        encode: encodes a list of commands.
    """

    def parse_once(args: Sequence[bytes], draw: Callable[[], int] = lambda: 0) -> Command:
        session, sequence, floor = _session(args[1]), _number(args[2], 1), _number(args[3], 0)
        try:
            if args[4].lower() == b"raftkv.once":  # check before parsing, which would recurse without bound
                fail("RAFTKV.ONCE accepts only write commands")
            command = parse(args[4:], draw)
            if (
                command.kind is not Kind.WRITE
                or isinstance(command, SessionCommand)
                or (isinstance(command, Blocking) and command.shares)
            ):
                fail("RAFTKV.ONCE accepts only write commands")
        except CommandError as error:
            return Once(session, sequence, floor, b"", loggable(error.failure))
        return Once(session, sequence, floor, encode([command]), waits=isinstance(command, Blocking))

    return (
        build_spec(
            "raftkv.once",
            -5,
            "write denyoom noscript no_multi",
            parse_once,
            "Execute a write exactly once within a session, however often it is retried",
            "transactions",
            keys=NO_KEYS,
            members=lambda request: (request[4:],),
            categories="connection -write",
            traits=Trait.ALWAYS_ALLOWED,
            random=True,
            compose=parse_once,
        ),
        build_spec(
            "raftkv.session",
            2,
            "write noscript no_multi fast",
            lambda args: OpenSession(_session(args[1])),
            "Open a client session for RAFTKV.ONCE",
            "transactions",
            keys=NO_KEYS,
            categories="connection -write",
            traits=Trait.ALWAYS_ALLOWED,
        ),
    )
