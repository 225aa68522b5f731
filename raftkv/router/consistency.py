"""What a connection asks for beyond the commands: how new the state must be that it reads, and how safe what it writes.

::

    RAFTKV.READ                     what holds
    RAFTKV.READ linearizable        everything that was acknowledged anywhere before the read was asked (the default)
    RAFTKV.READ lease               the same, as long as the clocks of the nodes run about equally fast; the leader needs to ask nobody
    RAFTKV.READ bounded 200         everything that was acknowledged anywhere 200 ms before
    RAFTKV.READ session 4711        everything up to entry 4711 of the log, and what this connection has written
    RAFTKV.READ local               the node's own state as it is, as after READONLY

    RAFTKV.ACK                      what holds
    RAFTKV.ACK quorum               a write is acknowledged when a majority of the voters has it on disk (the default)
    RAFTKV.ACK all 1500             when all voters and standbys have it. If that takes longer than 1500 ms, or than a request may where no
                                    time is said, the answer is the error UNDERREPLICATED: the write has happened and stays
    RAFTKV.ACK leader               when the leader has it, where this node leads and the answer is OK whatever the state is (SET without
                                    a condition, MSET). Such a write is lost if the leader is before another node has it

RAFTKV.INDEX tells an entry up to which the log holds everything that the connection has written or read. So a program that carries this
number to another connection, at whatever node, reads its own writes there, and nothing older than it has read before.
"""

from __future__ import annotations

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
    """What is promised of a read."""

    LINEARIZABLE = "linearizable"
    LEASE = "lease"
    BOUNDED = "bounded"
    SESSION = "session"
    LOCAL = "local"


class Freshness(Struct, frozen=True):
    """A level, with the `ms` of BOUNDED or the `index` of SESSION."""

    level: Level
    ms: int = 0
    index: Index = 0

    def __str__(self) -> str:
        numbers = {Level.BOUNDED: f" {self.ms}", Level.SESSION: f" {self.index}"}
        return f"{self.level}{numbers.get(self.level, '')}"


class Safety(Struct, frozen=True):
    """When a write is acknowledged, and for ALL how many ms that may take; 0: as long as a request may."""

    ack: Ack
    ms: int = 0

    def __str__(self) -> str:
        return f"{self.ack} {self.ms}" if self.ms else str(self.ack)


LINEARIZABLE: Final = Freshness(Level.LINEARIZABLE)
LOCAL: Final = Freshness(Level.LOCAL)
QUORUM: Final = Safety(Ack.QUORUM)


def safety_of(args: Sequence[bytes]) -> Safety:
    """What the arguments of RAFTKV.ACK ask for.

    Raises:
        CommandError: nothing that there is.
    """
    name = args[0].lower().decode("utf-8", "replace")
    if name not in Ack.__members__.values():
        fail(f"{printable(args[0])} is none of {', '.join(Ack)}")
    ack = Ack(name)
    if len(args) > 1 + (ack is Ack.ALL):
        fail(f"{ack} takes {'one number at most' if ack is Ack.ALL else 'no argument'}")
    ms = integer(args[1]) if len(args) > 1 else 0
    if ms < 0:
        fail(f"{ack} takes a number from 0 on")
    return QUORUM if ack is Ack.QUORUM else Safety(ack, ms)


def freshness_of(args: Sequence[bytes]) -> Freshness:
    """What the arguments of RAFTKV.READ ask for.

    Raises:
        CommandError: nothing that there is.
    """
    name = args[0].lower().decode("utf-8", "replace")
    if name not in Level.__members__.values():
        fail(f"{printable(args[0])} is none of {', '.join(Level)}")
    level = Level(name)
    with_number = level in (Level.BOUNDED, Level.SESSION)
    if len(args) != 1 + with_number:
        fail(f"{level} takes {'a number' if with_number else 'no argument'}")
    number = integer(args[1]) if with_number else 0
    if number < 0:
        fail(f"{level} takes a number from 0 on")
    return Freshness(level, ms=number) if level is Level.BOUNDED else Freshness(level, index=number)
