"""Who answers for writes that are acknowledged earlier or later than others: see `guarantees`.

With `all`, the replies are kept here until every voter and standby has the write, or its time is over. They were made when it was applied.
With `leader`, a write is answered as soon as it is on the disk of this node, if that leads, and what it is answered when it is applied is
of no interest any more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.commands.strings import SetMany
from raftkv.kv.replies import OK, Failure, Reply, Simple, reply_bytes
from raftkv.raft.types import Index, Term
from raftkv.router.connection import Connection
from raftkv.router.interfaces import ReplicaInterface

NOTHING: Final = SetMany(())
"""A write that writes nothing."""

UNDER_REPLICATED: Final = "UNDERREPLICATED"
"""The code of the error that says that a write has happened and too few have it yet."""

_FEW: Final = 1_000
"""An error tells no more replies of a transaction, but for how many there are if all are OK."""

KEPT_BYTES: Final = 128 << 20
"""So much data may wait in replies to writes that not all have yet: what two entries of the log may answer. A command of a few bytes may be
answered with megabytes."""


class _Stand:
    """Stands for a connection when its writes are answered."""

    __slots__ = ("_connection",)

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    @property
    def closed(self) -> bool:
        """Whether nobody wants the answer."""
        return self._connection.closed

    @property
    def timed_out(self) -> bool:
        """Whether the write was not answered in its time."""
        return self._connection.timed_out

    @timed_out.setter
    def timed_out(self, value: bool) -> None:
        self._connection.timed_out = value

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """The writes have an outcome."""
        self._connection.writes_answered(ticket, replies, index)


class AckedByLeader(_Stand):
    """For writes that are answered OK anyhow, and are acknowledged when the leader has them on disk (`WriteSession.logged`)."""

    __slots__ = ()

    def is_logged(self, index: Index, term: Term) -> None:
        """They are in the log of the leader of `term`, up to the entry `index`, and so is what is left of all before them."""
        self._connection.logged_index, self._connection.logged_term = index, term


class AckedByAll(_Stand):
    """For writes that are acknowledged when all have them. `reads` are the requests among them that only read."""

    __slots__ = ("_deadline_ms", "_reads", "_replication_waits")

    def __init__(
        self, everywhere: ReplicationWaits, connection: Connection, deadline_ms: int, reads: frozenset[int]
    ) -> None:
        super().__init__(connection)
        self._replication_waits = everywhere
        self._deadline_ms = deadline_ms
        self._reads = reads

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """The writes have been applied, if there is an `index`."""
        if index:
            self._replication_waits.keep(
                _Kept(self._connection, ticket, replies, index, self._deadline_ms, self._reads)
            )
        else:
            super().writes_answered(ticket, replies, index)


class _Kept:
    """Replies that are kept until all have the entry `index`. `size` is what those of them take that are told in any case."""

    __slots__ = ("connection", "deadline_ms", "index", "reads", "replies", "size", "ticket")

    def __init__(
        self,
        connection: Connection,
        ticket: int,
        replies: list[Reply],
        index: Index,
        deadline_ms: int,
        reads: frozenset[int],
    ) -> None:
        self.connection = connection
        self.ticket = ticket
        self.replies = replies
        self.size = sum([reply_bytes(reply) for reply in replies if _spelled(reply) is None])
        self.index = index
        self.deadline_ms = deadline_ms
        self.reads = reads

    def told(self, missing: Sequence[str]) -> list[Reply]:
        """The replies when `missing` nodes do not have the writes in time. There is nothing of a read that they could lack."""
        numbered = enumerate(self.replies, self.ticket)
        return [reply if ticket in self.reads else _under_replicated(reply, missing) for ticket, reply in numbered]


class ReplicationWaits:
    """The replies that are kept until all have what they acknowledge.

    Args:
        replica: tells who has what.
    """

    def __init__(self, replica: ReplicaInterface) -> None:
        self._replica = replica
        self.kept: list[_Kept] = []
        """What waits for copies."""
        self._kept_bytes = 0
        self._looked_at: Sequence[Index] = ()
        self._soonest_ms = 0
        """Before this time nothing changes but by another copy."""

    @property
    def awaited(self) -> Index:
        """The newest entry for which replies are kept, or 0."""
        return self.kept[-1].index if self.kept else 0

    def keep(self, kept: _Kept) -> None:
        """Keep replies until all have what they tell of, or until their time is over. Where they hold too much data, the oldest leave
        earlier."""
        self.kept.append(kept)
        self._kept_bytes += kept.size
        self._soonest_ms = 0

    def look(self, now_ms: int) -> None:
        """Answer whoever need not wait any longer."""
        peer_match_indexes = self._replica.peer_match_indexes
        if now_ms < self._soonest_ms and peer_match_indexes == self._looked_at:
            return
        self._looked_at = peer_match_indexes
        lacking: dict[Index, Sequence[str]] = {}
        later: list[_Kept] = []
        for kept in self.kept:  # in the order of the log: who lacks one entry lacks all behind it
            stays = now_ms < kept.deadline_ms and not (kept.size and self._kept_bytes > KEPT_BYTES)
            if stays and later:
                later.append(kept)
                continue
            if kept.index not in lacking:
                lacking[kept.index] = self._replica.lacking(kept.index)
            missing = lacking[kept.index]
            if stays and missing:
                later.append(kept)
            else:
                self._kept_bytes -= kept.size
                replies = kept.told(missing) if missing else kept.replies
                kept.connection.writes_answered(kept.ticket, replies, kept.index)
                # what waits behind it has no more time than it had when it came
                kept.connection.timed_out |= bool(missing)
        self.kept = later
        self._soonest_ms = min([kept.deadline_ms for kept in later], default=0)


def _under_replicated(reply: Reply, missing: Sequence[str]) -> Reply:
    """What is told instead of `reply` when `missing` nodes do not have the write in time. What would be lost then is told all the same: an
    error of the write itself, an element that was taken out, and that there was nothing to be done."""
    told = _spelled(reply)
    if told is None:
        return reply
    nodes = ", ".join(missing)
    return Failure(
        UNDER_REPLICATED,
        f"the command answered {told}, and a majority has what it did; not known to have it on disk: {nodes}",
    )


def _spelled(reply: Reply) -> str | None:
    """A reply of few words, as an error can tell it: a number, OK, or some of them in a list; None for any other."""
    if isinstance(reply, list):
        if len(reply) > _FEW and all(each == OK for each in reply):
            return f"OK {len(reply):,} times"
        parts = [_spelled(each) for each in reply] if 0 < len(reply) <= _FEW else [None]
        return None if None in parts else f"[{', '.join(map(str, parts))}]"
    if isinstance(reply, Simple):
        return reply.text
    return str(reply) if isinstance(reply, int) else None
