"""Writes the marker that keeps a diverged state quarantined across restarts.

The core and the replica stop serving the state at once. Until the marker is durable, a restarted node would serve it
again, and the leader would have to detect the divergence a second time. If the disk is full, the write is retried.
"""

from raftkv.errors import DiskFull
from raftkv.node.replica.interfaces import Runtime
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.events import EventLogger

PAUSE_TICKS = 250
"""The delay before a write that found the disk full is retried."""


class QuarantineMarker:
    """The quarantine marker of one node, written to `state` off the event loop."""

    def __init__(self, state: StateDirectory, runtime: Runtime, events: EventLogger) -> None:
        self._state = state
        self._runtime = runtime
        self._events = events
        self._unwritten: str | None = None
        self._reason: str | None = None
        """The reason for the quarantine; None once the diverged state has been replaced."""
        self._generation = ""
        self._ticks = 0
        self._not_before = 0

    def mark(self, reason: str) -> None:
        """Mark the state that is live now. A state that replaces it before the write completes is not affected."""
        self._reason = self._unwritten = reason
        self._generation = self._state.generation
        self._record()

    def end(self) -> None:
        """Stop retrying. The state has been replaced, which also removed its marker."""
        self._reason = self._unwritten = None

    def tick(self, ticks: int) -> None:
        """Retry a failed write if that is due. `ticks` counts from the start of the node."""
        self._ticks = ticks
        if ticks >= self._not_before:
            self._record()

    def _record(self) -> None:
        reason = self._unwritten
        if reason is None:
            return
        self._unwritten, generation = None, self._generation

        def recorded(result: object) -> None:
            if isinstance(result, DiskFull):
                self._events.warning("fence_not_durable", reason=str(result))
                if self._reason is not None:
                    self._unwritten, self._not_before = self._reason, self._ticks + PAUSE_TICKS
            elif isinstance(result, BaseException):
                raise result

        self._runtime.background(lambda: self._state.quarantine(generation, reason), recorded)
