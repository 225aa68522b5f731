"""The messages between the supervisor and a child: an attempt, and its outcome."""

from typing import Final

from msgspec import Struct

from raftkv.tasks.handle import text

CHECK: Final = b"RAFTKV.TASK.CHECK"
COMPLETE: Final = b"RAFTKV.TASK.COMPLETE"
FAIL: Final = b"RAFTKV.TASK.FAIL"
POSTPONE: Final = b"RAFTKV.TASK.POSTPONE"
RELEASE: Final = b"RAFTKV.TASK.RELEASE"
UNSTARTED: Final = b"UNSTARTED"
"""Ends a RELEASE or POSTPONE of an attempt that has not begun."""


class Attempt(Struct, frozen=True, array_like=True):
    """An attempt, as a claim returns it."""

    id: bytes
    fence: int
    queue: bytes
    name: bytes
    arguments: bytes
    number: int
    timeout_ms: int
    conflicts: int = 0
    """How often this worker has given it back after a conflict."""

    def ending(self, command: bytes, *words: bytes) -> tuple[bytes, ...]:
        """Return the request that applies `command` to this attempt."""
        return (command, self.id, b"%d" % self.fence, *words)

    @property
    def fields(self) -> dict[str, object]:
        """What identifies it in a log event."""
        return {"task": text(self.name), "id": text(self.id), "attempt": self.number}


class AttemptEnd(Struct, frozen=True, array_like=True):
    """`request` ends the attempt. If the child `waits`, it does so until the cluster has answered that."""

    request: tuple[bytes, ...]
    waits: bool
    memory_bytes: int
