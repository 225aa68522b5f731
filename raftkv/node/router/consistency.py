"""The per-connection consistency settings: how fresh reads are, and when writes are acknowledged.

::

    RAFTKV.READ               show the current level
    RAFTKV.READ linearizable  see every write acknowledged anywhere before the read arrived (the default)
    RAFTKV.READ lease         the same without a heartbeat round, if the nodes' clocks run at about the same rate
    RAFTKV.READ bounded 200   see every write acknowledged anywhere at least 200 ms earlier
    RAFTKV.READ session 4711  see the log up to entry 4711, and this connection's writes
    RAFTKV.READ local         read this node's current state, as after READONLY

    RAFTKV.ACK                show the current level
    RAFTKV.ACK quorum         acknowledge when a majority of the voters has the write on disk (the default)
    RAFTKV.ACK all 1500       when all voters and standbys have it. After 1500 ms (default: the request timeout)
                              the reply is UNDERREPLICATED, but the write has happened
    RAFTKV.ACK leader         when the leader has it, if this node leads and the reply is always OK (plain SET,
                              MSET). The write is lost if the leader fails before it is replicated

RAFTKV.INDEX returns a log index that covers everything the connection has written or read. A program that passes it to
RAFTKV.READ session on another connection, at any node, gets read-your-writes and monotonic reads.
"""

import enum
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from raftkv.kv.arguments import integer, printable
from raftkv.kv.replies import fail
from raftkv.raft.types import Index


class Ack(enum.StrEnum):
    """When a write is acknowledged."""

    QUORUM = "quorum"
    ALL = "all"
    LEADER = "leader"


class Level(enum.StrEnum):
    """The consistency level of reads."""

    LINEARIZABLE = "linearizable"
    LEASE = "lease"
    BOUNDED = "bounded"
    SESSION = "session"
    LOCAL = "local"


class Freshness(Struct, frozen=True):
    """A read level, with `ms` for BOUNDED or `index` for SESSION."""

    level: Level
    ms: int = 0
    index: Index = 0

    def __str__(self) -> str:
        numbers = {Level.BOUNDED: f" {self.ms}", Level.SESSION: f" {self.index}"}
        return f"{self.level}{numbers.get(self.level, '')}"


class Safety(Struct, frozen=True):
    """An ack level. `ms` is the time limit for ALL; 0 means the request timeout."""

    ack: Ack
    ms: int = 0

    def __str__(self) -> str:
        return f"{self.ack} {self.ms}" if self.ms else str(self.ack)


LINEARIZABLE: Final = Freshness(Level.LINEARIZABLE)
LOCAL: Final = Freshness(Level.LOCAL)
QUORUM: Final = Safety(Ack.QUORUM)


def safety_of(args: Sequence[bytes]) -> Safety:
    """Parse the arguments of RAFTKV.ACK.

    Raises:
        CommandError: they are invalid.
    """
    name = args[0].lower().decode("utf-8", "replace")
    if name not in Ack.__members__.values():
        fail(f"{printable(args[0])} is not one of {', '.join(Ack)}")
    ack = Ack(name)
    if len(args) > 1 + (ack is Ack.ALL):
        fail(f"{ack} takes {'at most one number' if ack is Ack.ALL else 'no argument'}")
    ms = integer(args[1]) if len(args) > 1 else 0
    if ms < 0:
        fail(f"{ack} takes a non-negative number")
    return QUORUM if ack is Ack.QUORUM else Safety(ack, ms)


def freshness_of(args: Sequence[bytes]) -> Freshness:
    """Parse the arguments of RAFTKV.READ.

    Raises:
        CommandError: they are invalid.
    """
    name = args[0].lower().decode("utf-8", "replace")
    if name not in Level.__members__.values():
        fail(f"{printable(args[0])} is not one of {', '.join(Level)}")
    level = Level(name)
    with_number = level in (Level.BOUNDED, Level.SESSION)
    if len(args) != 1 + with_number:
        fail(f"{level} takes {'a number' if with_number else 'no argument'}")
    number = integer(args[1]) if with_number else 0
    if number < 0:
        fail(f"{level} takes a non-negative number")
    return Freshness(level, ms=number) if level is Level.BOUNDED else Freshness(level, index=number)
