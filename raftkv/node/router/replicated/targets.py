"""`Client`: what reads and ack levels need to know about the client of a request. `Connection` implements it."""

from typing import Protocol

from raftkv.kv.replies import Reply
from raftkv.node.router.consistency import Freshness
from raftkv.node.router.ordering import RequestOrder
from raftkv.node.router.write_run import ReplyTarget
from raftkv.raft.types import Index, Term


class Client(ReplyTarget, Protocol):
    """The target of a client's reads and writes. The members are documented in `router.connection.Connection`."""

    freshness: Freshness
    output_full: bool
    reads_paused: bool
    read_bytes: int
    logged_index: Index
    logged_term: Term

    @property
    def fast_request(self) -> object | None:
        """Not None while the client has only one request in flight, on the fast path."""

    @property
    def newest_write(self) -> Index: ...

    def forget_lost(self, applied: Index, term: Term) -> None: ...

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None: ...


class PipeliningClient(Client, Protocol):
    """A client whose reads may be logged between its writes."""

    order: RequestOrder

    @property
    def first_unanswered(self) -> int: ...

    def logged_answered(self, ticket: int, replies: list[Reply]) -> None: ...


class InternalReader:
    """The `Client` of a read that the node makes only for its read index."""

    fast_request = None
    newest_write = 0

    def __init__(self, freshness: Freshness) -> None:
        self.freshness = freshness
        self.closed = self.output_full = self.reads_paused = self.timed_out = False
        self.read_bytes = self.logged_index = self.logged_term = 0

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        self.closed = True

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        raise TypeError("an internal reader makes no writes")

    def forget_lost(self, applied: Index, term: Term) -> None:
        """Do nothing, because it has made no write that could be lost."""
