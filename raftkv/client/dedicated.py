"""`Dedicated`: a single blocking connection for commands that change connection state. The CLI shell uses it."""

import os
import random
import time
from collections.abc import Sequence

from raftkv.client.dedicated_protocol import DedicatedProtocol, ReplyFlow
from raftkv.client.pool import Pool
from raftkv.client.protocol import ClientProtocol
from raftkv.client.raw_replies import VerbatimReader
from raftkv.client.replies import Answer
from raftkv.client.shards import routing
from raftkv.client.url import Address, Settings
from raftkv.errors import RaftkvError, ReplyError
from raftkv.support import hooks


class Dedicated:
    """A single connection that accepts stateful commands such as MULTI and SUBSCRIBE. Not thread-safe.

    Connection state lasts until the connection breaks. The next command then fails over to another node, as in
    `Client`. Replies use RESP2 and keep their wire types, so a status differs from a bulk string.

    Args:
        settings: The nodes and options, from `parse_url`.
    """

    def __init__(self, settings: Settings) -> None:
        core = ClientProtocol(settings, time.monotonic, random.Random(), os.urandom, protocol=2)
        self._timeout_s = settings.timeout_s
        self._pool = Pool(core, 1, VerbatimReader)
        hooks.current.client_created(self)
        self._conn = self._pool.dedicated()
        self._protocol = DedicatedProtocol(self._pool.core, self._conn.slot)

    @property
    def address(self) -> Address | None:
        """The connected node, or None."""
        return self._conn.slot.address

    @property
    def database(self) -> int:
        """The selected database, which survives a reconnection."""
        return self._protocol.core.database

    @property
    def in_transaction(self) -> bool:
        """Whether MULTI has been sent and not yet ended by EXEC or DISCARD."""
        return self._protocol.in_transaction

    @property
    def commands(self) -> list[str]:
        """The server's command names in upper case. Empty until a node has been reached."""
        return sorted(self._protocol.known)

    def reach(self) -> None:
        """Connect, unless already connected.

        Raises:
            Unavailable: No node was reachable in time.
        """
        self._drive(self._protocol.reach(self._timeout_s))

    def say(self, *args: bytes) -> Answer:
        """Send a command and return its reply. An error reply is returned as a `ReplyError`, not raised.

        Raises:
            Unavailable: Neither the command nor any open transaction was applied.
            Uncertain: The command may have been applied.
            InvalidRequest: The command would break the rule of one reply per command. It was not sent.
            ReplyError: The node rejected the credentials while connecting.
        """
        self._conn.check()
        if args and args[0].upper() in (b"AUTH", b"EXEC", b"HELLO", b"RESET", b"SELECT"):
            self._conn.drop_branches()  # their login or database may become outdated
        return self._drive(self._protocol.say(args, self._timeout_s))

    def pipeline(self, commands: Sequence[Sequence[bytes]]) -> list[Answer | RaftkvError] | None:
        """Send plain reads and writes together, within one timeout, and return the reply or error of each.

        Returns None and sends nothing if they need `say`: before the first connection, inside WATCH or MULTI, or if
        one of them is of another kind.
        """
        batch = self._protocol.pipelined(commands)
        if batch is None:
            return None
        self._conn.check()
        return self._pool.drive(
            self._conn, routing.perform(self._protocol.core, self._conn.slot, batch, self._timeout_s)
        )

    def listen(self) -> Answer:
        """Wait for the next message of a subscription and return it.

        Raises:
            Unavailable: The connection broke, which ended the subscription.
        """
        return self._drive(self._protocol.listen())

    def close(self) -> None:
        """Close the connection. The next command opens a new one."""
        self._conn.drop()
        self._protocol.forget()

    def _drive(self, flow: ReplyFlow) -> Answer:
        try:
            said = self._pool.drive(self._conn, flow)
        except BaseException:  # interrupted midway, which drops the connection
            self._protocol.forget()
            raise
        if isinstance(said, RaftkvError) and not isinstance(said, ReplyError):
            raise said
        return said
