"""When the turns of a node come: soon after something has happened, and when time has passed.

What an idle node costs is its waking up, so in calm times it wakes up for heartbeats only. What a busy one costs is its turns: all that
came in one iteration of the event loop is done in one, and what that has clients and other nodes told leaves at its end.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

from raftkv.node.driver import Turns
from raftkv.replica.replica import Replica
from raftkv.storage.wal.writer import WalWriter


class Inbox(Protocol):
    """What collects what others ask for, until the beginning of a turn."""

    def submit_inbox(self) -> None:
        """Let the node have it."""


class Outbox(Protocol):
    """What collects what is to be told, until the end of a turn."""

    def flush(self) -> None:
        """Let it leave."""


class Pace:
    """Gives one node its turns, from the first `wake` or `tick_later` on. For the thread of its event loop.

    Args:
        loop: the event loop.
        now_ms: the monotonic clock.
        guarded: calls what it is given; an error stops the node, and a node that has stopped does nothing any more.
    """

    def __init__(
        self, loop: asyncio.AbstractEventLoop, now_ms: Callable[[], int], guarded: Callable[..., None]
    ) -> None:
        self._loop = loop
        self._now_ms = now_ms
        self._guarded = guarded
        self._work_due = False
        self._at_work = False
        self._calm = False
        self._ticking: asyncio.TimerHandle | None = None

    def drive(self, replica: Replica, turns: Turns, log: WalWriter, inbox: Inbox, outboxes: tuple[Outbox, ...]) -> None:
        """These are the node's. Called once, before the first turn can come."""
        self._replica = replica
        self._turns = turns
        self._log = log
        self._inbox = inbox
        self._outboxes = outboxes

    def wake(self) -> None:
        """Something has happened: there is a turn at the end of this iteration of the loop."""
        if not self._work_due:
            self._work_due = True
            self._loop.call_soon(self.work)

    def flush_soon(self) -> None:
        """There is something in an empty outbox: see that it leaves soon."""
        if not self._at_work:
            self.wake()

    def work(self) -> None:
        """A turn. At its end begins what it has for the log; if disks are quick, the next step of that is taken here too. What nobody else
        waits for comes last."""
        self._work_due = False
        self._act(self._begin)
        self._see_to_log()
        if self._replica.apply_deferred:
            self._act(self._turns.finish, self._now_ms())
            self._see_to_log()
        if self._calm and not self._replica.idle:
            self._guarded(self.tick_later)

    def _begin(self) -> None:
        self._inbox.submit_inbox()
        self._turns.work(self._now_ms())

    def _see_to_log(self) -> None:
        number = self._log.wait_inline()
        if number is not None:
            self._act(self._replica.persisted, number)

    def _act(self, act: Callable[..., None], *arguments: object) -> None:
        """Run `act`. What it puts into the outboxes leaves at its end, and so asks for no turn of its own."""
        self._at_work = True
        self._guarded(act, *arguments)
        self._at_work = False
        for outbox in self._outboxes:
            outbox.flush()

    def _tick(self) -> None:
        self._ticking = None
        self._guarded(self._turns.pass_time, self._now_ms())
        self._guarded(self.tick_later)

    def tick_later(self) -> None:
        """Come back for the next tick; in calm times only when a heartbeat is due. Whatever happens meanwhile passes the time first."""
        if self._ticking is not None:
            self._ticking.cancel()
        self._calm = self._replica.idle
        due_ms = self._turns.due_ms(idle=self._calm)
        self._ticking = self._loop.call_later(max(due_ms - self._now_ms(), 1) / 1000, self._tick)
