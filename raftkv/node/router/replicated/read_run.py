"""`ReadRun`: consecutive reads of one connection, tracked from dispatch to their replies."""

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.kv.replies import Failure, Reply
from raftkv.node.router.consistency import Freshness
from raftkv.node.router.replicated.targets import Client
from raftkv.raft.types import Index


class ReadRun(Struct, eq=False):
    """Consecutive reads of one connection. A slow read forms a run of its own.

    `commands` are the unanswered reads, and `before` is the connection's previous run while that is unfinished.
    `in_background` is set while the first read waits for another thread or runs there. TTLs are computed from
    `clock_ms`, or from the state's time if that is 0. `early` says that the state may still hold what has expired by
    `clock_ms`, and `awaits_expiry` that the first read depends on it. `covered` says that a write stands in for the
    read index. `awaits_memory` is set while the first read waits for the reply budget.
    """

    connection: Client
    ticket: int
    commands: list[Command]
    deadline_ms: int
    freshness: Freshness
    before: ReadRun | None = None
    in_background: bool = False
    clock_ms: int = 0
    early: bool = False
    awaits_expiry: bool = False
    covered: bool = False
    awaits_memory: bool = False

    @property
    def least(self) -> Index:
        """The index that the state must have applied at any consistency level."""
        return max(self.freshness.index, self.connection.newest_write)

    @property
    def finished(self) -> bool:
        """Whether all reads have been answered or the client has disconnected."""
        return not self.commands or self.connection.closed

    @property
    def may_run(self) -> bool:
        """Whether the first read may be executed now."""
        if self.before is not None:
            if not self.before.finished:
                return False
            self.before = None
        connection = self.connection
        held = self.in_background or self.awaits_expiry or connection.closed or connection.output_full
        return not (held or self.awaits_memory or connection.reads_paused) and bool(self.commands)

    def answer(self, replies: list[Reply]) -> None:
        """Answer the first reads with `replies`."""
        connection = self.connection
        if self.commands and not connection.closed:
            ticket = self.ticket
            self.ticket += len(replies)
            self.commands = self.commands[len(replies) :]
            connection.reads_answered(ticket, replies)

    def fail(self, failure: Failure) -> None:
        """Answer all remaining reads with `failure`."""
        if not self.finished:
            self.answer([failure] * len(self.commands))
            self.connection.timed_out = True
