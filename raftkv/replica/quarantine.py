"""The mark on the disk of a node whose state is wrong, so that it serves nothing of that state after a restart either.

The core and the replica fence the node at once; this makes it last. Until the mark is durable, a restart would find a state like any
other, and the leader would have to find out again. Where there is no space for it, it is tried again.
"""

from __future__ import annotations

from structlog.typing import FilteringBoundLogger

from raftkv.errors import DiskFull
from raftkv.replica.interfaces import Runtime
from raftkv.storage.state.directory import StateDirectory

PAUSE_TICKS = 250
"""How long nothing is tried again that found no space."""


class QuarantineMarker:
    """The mark of one node.

    Args:
        state: where it is put.
        shell: runs what touches the disk, off the event loop.
        events: where to tell that there was no space.
    """

    def __init__(self, state: StateDirectory, runtime: Runtime, events: FilteringBoundLogger) -> None:
        self._state = state
        self._runtime = runtime
        self._events = events
        self._due: str | None = None
        self._standing: str | None = None
        """Why the node is fenced; None when the state that was wrong is gone."""
        self._generation = ""
        self._ticks = 0
        self._not_before = 0

    def put_up(self, reason: str) -> None:
        """The state is wrong: that which is live now, whatever takes its place before this is on the disk."""
        self._standing = self._due = reason
        self._generation = self._state.generation
        self._record()

    def end(self) -> None:
        """Another state has taken the place of the wrong one, and the mark has gone with that."""
        self._standing = self._due = None

    def tick(self, ticks: int) -> None:
        """Time has passed, `ticks` since the start: try again what is due."""
        self._ticks = ticks
        if ticks >= self._not_before:
            self._record()

    def _record(self) -> None:
        reason = self._due
        if reason is None:
            return
        self._due, generation = None, self._generation

        def recorded(result: object) -> None:
            if isinstance(result, DiskFull):
                self._events.warning("fence_not_durable", reason=str(result))
                if self._standing is not None:
                    self._due, self._not_before = self._standing, self._ticks + PAUSE_TICKS
            elif isinstance(result, BaseException):
                raise result

        self._runtime.background(lambda: self._state.quarantine(generation, reason), recorded)
