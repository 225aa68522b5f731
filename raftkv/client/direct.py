"""`DirectConnection`: a blocking RESP2 connection to exactly one node, for administration and for tests.

Unlike `Client`, it has no handshake, session, failover or retries. The caller sees each reply and each failure of that
node as it happened, which status queries and history recording depend on. The socket handling and the parser are those
of the connection pool.
"""

import math
import os
from collections.abc import Sequence
from types import TracebackType
from typing import Self, cast

from raftkv.client.pool import Connection
from raftkv.client.protocol import Broken, Exchange, Open, Slot, TlsBroken
from raftkv.client.replies import Answer, ReplyReader, encode_request
from raftkv.client.session import Session
from raftkv.client.url import Address
from raftkv.errors import RaftkvError, ReplyError
from raftkv.tls.client import ClientTls

Argument = str | bytes | int


class Unreachable(RaftkvError):
    """The node did not reply: it is not listening, closed the connection, timed out, or does not speak RESP.

    A command that had already been sent may still have taken effect.
    """

    definite = False
    is_tls_failure = is_peer_port = False


class DirectConnection:
    """A connection to one node, usable as a context manager. Not thread-safe.

    Args:
        address: The ``host:port`` of the node's client port.
        timeout_s: How long connecting may take, and how long the node may stay silent while a reply is due.
        tls: The TLS settings, if the node uses TLS.

    Raises:
        Unreachable: The connection could not be opened.
    """

    def __init__(self, address: str, *, timeout_s: float = 5.0, tls: ClientTls | None = None) -> None:
        self.address = address
        self._timeout_s = timeout_s
        self._conn = Connection(Slot(Session(os.urandom)), 0, ReplyReader, None, tls)
        try:
            outcome = self._conn.do(Open(Address.of(address), timeout_s))
        except (ValueError, OverflowError) as error:
            raise Unreachable(f"{address}: {error}") from error
        if isinstance(outcome, Broken):
            raise self._fail(outcome)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection, if it is open."""
        self._conn.close()

    def call(self, *arguments: Argument) -> Answer:
        """Send one command and return its reply.

        Raises:
            ReplyError: The node replied with an error.
            Unreachable: No reply arrived, so the outcome is unknown.
        """
        [answer] = self.pipeline([arguments])
        if isinstance(answer, ReplyError):
            raise answer
        return answer

    def pipeline(self, commands: Sequence[Sequence[Argument]]) -> list[Answer]:
        """Send `commands` together and return their replies in order. Error replies are returned, not raised.

        Raises:
            Unreachable: Not all replies arrived. The connection is closed.
        """
        data = b"".join(encode_request(map(_as_bytes, command)) for command in commands)
        outcome = self._conn.do(Exchange(data, len(commands), self._timeout_s, math.inf))
        if isinstance(outcome, Broken):
            raise self._fail(outcome)
        answers = cast("list[Answer]", outcome)
        if answers and isinstance(answers[0], ReplyError) and answers[0].code == "WRONGPORT":
            error = self._fail(Broken(str(answers[0])))  # no `ReplyError`, because another address may be right
            error.is_peer_port = True
            raise error
        return answers

    def _fail(self, outcome: Broken) -> Unreachable:
        self.close()
        error = Unreachable(f"{self.address}: {outcome.reason}")
        error.is_tls_failure = isinstance(outcome, TlsBroken)
        return error


def _as_bytes(argument: Argument) -> bytes:
    return argument if isinstance(argument, bytes) else str(argument).encode()
