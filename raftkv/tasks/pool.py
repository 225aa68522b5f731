"""A worker's child processes: it starts the missing ones, replaces those that are used up, and ends them."""

from time import monotonic
from typing import Final

from raftkv.embedded.run import running_nodes
from raftkv.support.events import event_logger
from raftkv.tasks.children import Child, Guard
from raftkv.tasks.slots import EXIT_S, Slots

_RESPAWN_S: Final = 1.0
_events: Final = event_logger("raftkv.worker")


class Pool(Slots[Child]):
    """Up to `size` children for the application at `path`.

    A child is replaced after `max_tasks` attempts, or after one that left it with more than `max_memory_bytes`.
    """

    unit = "processes"
    fate = "killed"

    def __init__(self, path: str, size: int, max_tasks: int | None, max_memory_bytes: int | None) -> None:
        super().__init__(size)
        self.has_started = False
        """Whether any child has become ready. Until then, a failure to start one is fatal."""
        self._path = path
        self._max_tasks, self._max_memory_bytes = max_tasks, max_memory_bytes
        self._leaving: list[Child] = []
        self._guard = Guard()
        self._spawn_s = 0.0
        self._failure: str | None = None

    @property
    def problem(self) -> str | None:
        if any(child.ready or child.attempts for child in self):
            return None
        return self._failure if self.has_started else "the child processes are starting"

    def received(self, slot: Child) -> None:
        self.has_started, self._failure = True, None
        if slot.idle:
            self._recycle(slot)

    def maintain(self, *, grow: bool) -> None:
        """End the children that were dismissed and, with `grow`, start the missing ones."""
        now_s = monotonic()
        for child in [each for each in self._leaving if not each.alive or now_s >= each.exit_s]:
            self._leaving.remove(child)
            child.end()
        if now_s < self._spawn_s:
            return
        try:
            self._guard.ensure()
            while grow and len(self._slots) < self._size:
                measure = self._max_memory_bytes is not None
                self._slots.append(Child(self._path, running_nodes(), self._guard, measure=measure))
        except OSError as error:
            self.start_failed(f"a child process cannot be started: {error}")

    def start_failed(self, reason: str) -> None:
        """Try again after a pause. Raises `RaftkvError` unless a child has started before."""
        if not self.has_started:
            super().start_failed(reason)
        _events.error("child_start_failed", reason=reason)
        self._spawn_s, self._failure = monotonic() + _RESPAWN_S, reason

    def _recycle(self, child: Child) -> None:
        """Dismiss the idle `child` if it is used up."""
        too_old = self._max_tasks is not None and child.attempts >= self._max_tasks
        if too_old or (self._max_memory_bytes is not None and child.memory_bytes > self._max_memory_bytes):
            _events.info("child_recycled", pid=child.pid, tasks=child.attempts, reason="tasks" if too_old else "memory")
            self._slots.remove(child)
            self._leaving.append(child)
            child.dismiss(EXIT_S)

    def kill(self, slot: Child, grace_s: float = 0.0) -> str:
        self._slots.remove(slot)
        return slot.end(grace_s)

    def close(self) -> None:
        """End all children. Those without an attempt may exit by themselves first."""
        for child in self._slots:
            if child.covers is not None:
                child.release_locks()
            child.dismiss(EXIT_S if child.attempt is None and (child.ready or child.attempts) else 0)
        for child in (*self._slots, *self._leaving):
            child.end(max(child.exit_s - monotonic(), 0))
        self._guard.close()
