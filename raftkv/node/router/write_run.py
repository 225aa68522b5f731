"""`WriteRun`: consecutive writes of one connection, tracked from dispatch to their replies."""

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct, structs

from raftkv.kv.replies import Failure, Reply
from raftkv.raft.types import Index


class ReplyTarget(Protocol):
    """Receives the replies to writes: a connection, or a proxy for one (a blocked client or an ack level)."""

    timed_out: bool

    @property
    def closed(self) -> bool:
        """Whether the client has disconnected."""

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Take the replies to consecutive writes from `ticket` on. `index` is the entry that applied them, or 0."""


class WriteRun(Struct, eq=False):
    """`count` consecutive writes of one connection, from `ticket` on. The commands are stored separately."""

    target: ReplyTarget | None
    """None once the writes have been answered or dropped."""
    ticket: int
    count: int
    deadline_ms: int
    sender: int = 0
    """The id of the connection."""
    sheddable: bool = False
    """Whether the writes are in a client session or under RAFTKV.ACK leader, as raftkv's clients send them. Those
    retry, and have a timeout of their own, so a definite error serves them better than a long wait."""
    returns_values: bool = False
    """Whether a reply may carry stored values, so that the writes wait while the reply budget is exhausted."""
    extra_ms: int = 0
    """How much longer than the request timeout the writes may take, because of their size or their scripts."""
    logged: bool = False
    """Whether the writes were acknowledged early, under RAFTKV.ACK leader."""

    @property
    def awaited(self) -> bool:
        """Whether the client is still connected and waiting for the replies."""
        return self.target is not None and not self.target.closed

    def split(self, count: int) -> WriteRun:
        """Remove the first `count` writes, and return them as a run of their own."""
        head = structs.replace(self, count=count, logged=False)
        self.ticket += count
        self.count -= count
        return head

    def postpone(self, deadline_ms: int) -> None:
        """Restart the timeout so that it ends at `deadline_ms`, unless the writes are sheddable."""
        if not self.sheddable:
            self.deadline_ms = max(self.deadline_ms, deadline_ms + self.extra_ms)

    def survives(self, check: Callable[[WriteRun], Failure | None]) -> bool:
        """Fail the run if `check` returns an error, and return whether it is still awaited."""
        if not self.awaited:
            self.target = None
        elif (failure := check(self)) is not None:
            self.fail(failure)
        return self.awaited

    def answer(self, replies: list[Reply], index: Index) -> None:
        """Pass on `replies`, from the entry `index` or 0, unless the run has been answered already."""
        if self.target is not None:
            self.target.writes_answered(self.ticket, replies, index)
            self.target = None

    def fail(self, failure: Failure) -> None:
        """Answer every write with `failure`, unless the run has been answered already."""
        target = self.target
        if target is not None:
            self.answer([failure] * self.count, 0)
            target.timed_out = True
