"""Reads in the write session (`kv.commands.short_read`), and their way back out of it.

If a logged read turns out to be long, or the log takes nothing more, all queued reads are *withdrawn*. They go to the
read scheduler like any others, with its budgets and backpressure. The later commands of their connections are held here
meanwhile, so that other connections need not wait.

Invariants:

- A withdrawn read starts once all earlier requests of its connection are answered, and no later write is queued until
  the read is answered.
- A logged read is no write of its connection: WAIT does not wait for it, and its outcome is never uncertain.

A read is also withdrawn if the scripts before it in its entry took over 100 ms, or over 10 ms if that changes its reply.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from msgspec import Struct, structs

from raftkv.kv.command import Command
from raftkv.kv.replies import Failure, Reply
from raftkv.node.router.replicated.ack_levels import ConnectionProxy
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.targets import PipeliningClient
from raftkv.node.router.write_run import WriteRun
from raftkv.raft.types import Index

UNANSWERED: Final = Failure("CLUSTERDOWN", "the read was not answered; a read has no effect")


class LoggedReads(ConnectionProxy):
    """The target of the consecutive `reads` of `client`, from `ticket` on."""

    __slots__ = ("_reads", "_ticket", "client")

    def __init__(self, client: PipeliningClient, ticket: int, reads: list[Command]) -> None:
        super().__init__(client)
        self.client = client
        self._ticket = ticket
        self._reads = reads

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Pass the replies on, with a definite error in place of UNCERTAIN."""
        definite = [UNANSWERED if type(reply) is Failure and reply.code == "UNCERTAIN" else reply for reply in replies]
        self.client.logged_answered(ticket, definite)

    def withdraw(self, run: WriteRun) -> ReadRun:
        """Turn the reads of `run` into ordinary ones."""
        client, start = self.client, run.ticket - self._ticket
        client.order.reads_withdrawn(run.count)
        return ReadRun(client, run.ticket, self._reads[start : start + run.count], run.deadline_ms, client.freshness)


class HeldRun(Struct):
    """A run with its commands, of `sizes` bytes each."""

    run: WriteRun
    commands: list[Command]
    sizes: list[int]


class _HeldClient(Struct):
    """The held runs of one connection, in order."""

    client: PipeliningClient
    runs: deque[HeldRun]

    @property
    def may_continue(self) -> bool:
        """Whether the first run may be issued or, if none is left, the hold may end."""
        if self.client.closed:
            return True
        if self.runs and type(self.runs[0].run.target) is LoggedReads:
            return self.client.first_unanswered == self.runs[0].run.ticket
        return not self.client.order.reads_out


class Withdrawals:
    """The withdrawn reads of one node, and the commands that follow them on their connections."""

    def __init__(self) -> None:
        self.held: dict[int, _HeldClient] = {}
        """By connection id."""
        self.is_due = False
        """Whether a logged read was deferred, and is still in the write queue."""
        self.deferred_ms: dict[type[Command], int] = {}
        """When each kind of read was last deferred."""

    def deferred(self, read: Command, now_ms: int) -> None:
        """Note that the state machine has found `read` too long."""
        self.is_due = True
        self.deferred_ms[type(read)] = now_ms

    def take_from(self, runs: Iterable[WriteRun], commands: list[Command], sizes: list[int]) -> None:
        """Hold each connection's queued runs from its first read on. They stay in the queue without a target."""
        taken: dict[int, _HeldClient] = {}
        end = 0
        for run in runs:
            start, end = end, end + run.count
            if type(run.target) is LoggedReads and run.sender not in taken:
                taken[run.sender] = _HeldClient(run.target.client, deque())
            if run.sender in taken:
                taken[run.sender].runs.append(_detached(run, commands[start:end], sizes[start:end]))
        for sender, held in taken.items():
            if sender in self.held:
                held.runs += self.held[sender].runs
            self.held[sender] = held
        self.is_due = False

    def hold(self, run: WriteRun, commands: list[Command], sizes: list[int]) -> None:
        """Take a new run of a connection that is in `held`."""
        self.held[run.sender].runs.append(_detached(run, commands, sizes))

    @property
    def may_continue(self) -> bool:
        """Whether `release` has anything to do."""
        return any(held.may_continue for held in self.held.values())

    def release(self, now_ms: int, timeout_ms: int, late: Callable[[], Failure]) -> Iterator[HeldRun]:
        """Yield the runs that need not wait any longer. The caller must issue each before it takes the next.

        As in a connection's backlog, a run's timeout starts now, unless the previous request has timed out. An overdue
        run gets the error that `late` returns.
        """
        for sender, held in list(self.held.items()):
            while held.may_continue:
                if held.client.closed or not held.runs:
                    del self.held[sender]
                    break
                first = held.runs.popleft()
                if not held.client.timed_out:
                    first.run.deadline_ms = now_ms + timeout_ms + first.run.extra_ms
                if first.run.deadline_ms <= now_ms:
                    first.run.fail(late())
                else:
                    yield first

    def fail_all(self, failure: Failure) -> None:
        """Answer every held run with the definite error `failure`."""
        for held in self.held.values():
            while held.runs:
                held.runs.popleft().run.fail(failure)


def _detached(run: WriteRun, commands: list[Command], sizes: list[int]) -> HeldRun:
    """Move `run` into a copy. Admission control regards the original as finished, so a held run blocks no others."""
    copy = structs.replace(run)
    run.target = None
    return HeldRun(copy, commands, sizes)
