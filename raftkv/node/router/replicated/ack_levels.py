"""The ack levels `all` and `leader` (consistency.py), as proxies between a write and its connection.

Under `all`, the replies are computed when the write is applied, and held here until every voter and standby has it or
the deadline passes. Under `leader`, a write is answered as soon as it is on the leader's disk, and the reply from
applying it is discarded.
"""

from collections.abc import Sequence
from typing import Final

from raftkv.kv.commands.strings import SetMany
from raftkv.kv.replies import OK, Failure, Reply, Simple, reply_bytes
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.replicated.targets import Client
from raftkv.raft.types import Index, Term

NOTHING: Final = SetMany(())
"""A no-op write."""

UNDER_REPLICATED: Final = "UNDERREPLICATED"
"""The error code for a write that has happened but is not yet on all nodes."""

_MAX_SUMMARIZED: Final = 1_000
"""The most replies of a transaction that an error lists. A longer list is only counted, if all are OK."""

KEPT_BYTES: Final = 128 << 20
"""The most data in held replies: as much as two log entries can return. A tiny command may return megabytes."""


class ConnectionProxy:
    """A `ReplyTarget` that forwards to a connection."""

    __slots__ = ("_connection",)

    def __init__(self, connection: Client) -> None:
        self._connection = connection

    @property
    def closed(self) -> bool:
        """Whether the client has disconnected."""
        return self._connection.closed

    @property
    def timed_out(self) -> bool:
        """Whether the write timed out."""
        return self._connection.timed_out

    @timed_out.setter
    def timed_out(self, value: bool) -> None:
        self._connection.timed_out = value

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Pass the replies to the connection."""
        self._connection.writes_answered(ticket, replies, index)


class AckedByLeader(ConnectionProxy):
    """The target of writes that always reply OK and are acknowledged early (`WriteSession.logged`)."""

    __slots__ = ()

    def is_logged(self, index: Index, term: Term) -> None:
        """Record that the log of the leader of `term` holds these and the client's earlier writes, up to `index`."""
        self._connection.logged_index, self._connection.logged_term = index, term


class AckedByAll(ConnectionProxy):
    """The target of writes under RAFTKV.ACK all.

    They wait for `wait_ms` from `began_ms` on. `reads` are the tickets of the point reads among them.
    """

    __slots__ = ("_deadline_ms", "_reads", "_replication_waits", "_wait_ms")

    def __init__(
        self, everywhere: ReplicationWaits, connection: Client, began_ms: int, wait_ms: int, reads: frozenset[int]
    ) -> None:
        super().__init__(connection)
        self._replication_waits = everywhere
        self._wait_ms = wait_ms
        self._deadline_ms = began_ms + wait_ms
        self._reads = reads

    def admitted(self, now_ms: int) -> None:
        """Restart the wait, because the writes have been in the admission queue until now."""
        self._deadline_ms = max(self._deadline_ms, now_ms + self._wait_ms)

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Hold the replies if the writes were applied; pass errors on at once."""
        if index:
            self._replication_waits.keep(
                _HeldReplies(self._connection, ticket, replies, index, self._deadline_ms, self._reads)
            )
        else:
            super().writes_answered(ticket, replies, index)


class _HeldReplies:
    """Replies held until all nodes have `index`. `size` counts those that carry data, which no error may replace."""

    __slots__ = ("connection", "deadline_ms", "index", "reads", "replies", "size", "ticket")

    def __init__(
        self,
        connection: Client,
        ticket: int,
        replies: list[Reply],
        index: Index,
        deadline_ms: int,
        reads: frozenset[int],
    ) -> None:
        self.connection = connection
        self.ticket = ticket
        self.replies = replies
        self.size = sum([reply_bytes(reply) for reply in replies if _summary(reply) is None])
        self.index = index
        self.deadline_ms = deadline_ms
        self.reads = reads

    def summary(self, missing: Sequence[str]) -> list[Reply]:
        """Return the replies to give when the `missing` nodes lack the writes at the deadline. Reads are unaffected."""
        numbered = enumerate(self.replies, self.ticket)
        return [reply if ticket in self.reads else _under_replicated(reply, missing) for ticket, reply in numbered]


class ReplicationWaits:
    """Holds the replies to writes under RAFTKV.ACK all.

    Args:
        replica: provides the match indexes.
    """

    def __init__(self, replica: ReplicaInterface) -> None:
        self._replica = replica
        self.kept: list[_HeldReplies] = []
        """In log order."""
        self._kept_bytes = 0
        self._checked_indexes: Sequence[Index] = ()
        self._soonest_ms = 0
        """Until this time, only a change of the match indexes can release a reply."""

    @property
    def awaited(self) -> Index:
        """The newest index for which replies are held, or 0."""
        return self.kept[-1].index if self.kept else 0

    def keep(self, kept: _HeldReplies) -> None:
        """Hold replies until all nodes have their entry, or time is up. Over `KEPT_BYTES`, the oldest go early."""
        self.kept.append(kept)
        self._kept_bytes += kept.size
        self._soonest_ms = 0

    def poll(self, now_ms: int) -> None:
        """Release the replies that need not be held any longer."""
        peer_match_indexes = self._replica.peer_match_indexes
        if now_ms < self._soonest_ms and peer_match_indexes == self._checked_indexes:
            return
        self._checked_indexes = peer_match_indexes
        lacking: dict[Index, Sequence[str]] = {}
        later: list[_HeldReplies] = []
        for kept in self.kept:  # a node that lacks one entry lacks all later ones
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
                replies = kept.summary(missing) if missing else kept.replies
                kept.connection.writes_answered(kept.ticket, replies, kept.index)
                # the backlog's deadlines are not renewed
                kept.connection.timed_out |= bool(missing)
        self.kept = later
        self._soonest_ms = min([kept.deadline_ms for kept in later], default=0)


def _under_replicated(reply: Reply, missing: Sequence[str]) -> Reply:
    """Return the UNDERREPLICATED error that replaces `reply`.

    A reply that the error cannot convey is returned unchanged: an error of the write itself, a popped element, or nil.
    """
    summary = _summary(reply)
    if summary is None:
        return reply
    nodes = ", ".join(missing)
    return Failure(
        UNDER_REPLICATED,
        f"the command answered {summary}, and a majority has what it did; not known to have it on disk: {nodes}",
    )


def _summary(reply: Reply) -> str | None:
    """Return a number, a status or a short list of them as text for an error message; None for any other reply."""
    if isinstance(reply, list):
        if len(reply) > _MAX_SUMMARIZED and all(each == OK for each in reply):
            return f"OK {len(reply):,} times"
        parts = [_summary(each) for each in reply] if 0 < len(reply) <= _MAX_SUMMARIZED else [None]
        return None if None in parts else f"[{', '.join(map(str, parts))}]"
    if isinstance(reply, Simple):
        return reply.text
    return str(reply) if isinstance(reply, int) else None
