"""Repeats an operation until no other client interferes, and keeps it from starving.

An operation starts without any lock. After conflicts it queues for the file system's fair lock. If clients without the
lock still interfere, it closes the *gate*, which sends all writers to that queue. Only progress depends on the lock and
the gate: watched revisions decide every commit, so a holder that hangs or dies harms no file.

The lock is ``raftfs:lock``. A holder that dies delays the others for its lease of 3 seconds.
"""

from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Final

from raftkv.coordination import Lock
from raftkv.errors import Busy, RaftkvError, ReplyError, Uncertain, WatchFailed
from raftkv.fs.draft import Blocked, Draft
from raftkv.fs.journal import wait_for_journal
from raftkv.fs.layout import GATE, LOCK
from raftkv.fs.store import Store
from raftkv.support import polling

_LOCK_TTL_S: Final = 3.0
_QUEUE_S: Final = 60.0
_FREE_ATTEMPTS: Final = 3
_MAX_ATTEMPTS: Final = 100


def run[Result](store: Store, operation: Callable[[Draft], Result], *, writes: bool) -> Result:
    """Run `operation` on a consistent tree, commit its changes, and return its result. It may be called several times.

    Raises:
        Busy: Other clients interfered with every attempt. Nothing was changed.
    """
    with ExitStack() as stack:
        turn = _Turn(store, stack)
        conflicts = 0
        while conflicts < _MAX_ATTEMPTS:
            draft = Draft(store, passes_gate=turn.has_lock or not writes, read_only=not writes)
            try:
                result = operation(draft)
                if draft.commit() or draft.consistent:
                    return result
            except Blocked as blocked:
                if blocked.by_gate:
                    turn.take_lock()
                else:
                    wait_for_journal(store)
                continue
            except WatchFailed:
                pass
            except OSError:
                if draft.consistent:
                    raise
            conflicts += 1
            if conflicts >= _FREE_ATTEMPTS or (writes and draft.wide):
                turn.escalate(at_once=draft.wide, optional=not writes)
    raise Busy(f"other clients changed the same files during {_MAX_ATTEMPTS} attempts; nothing was changed")


def _release(lock: Lock) -> None:
    with suppress(RaftkvError):  # the operation's outcome is settled
        lock.release()


class _Turn:
    """The lock and the gate of one operation. `stack` releases them."""

    def __init__(self, store: Store, stack: ExitStack) -> None:
        self.has_lock = False
        self._store = store
        self._stack = stack
        self._has_gate = False
        self._denied = False

    def take_lock(self) -> None:
        """Wait for the lock. A gate that is still closed then is that of a dead holder."""
        lock, limit_s = Lock(self._store.source, LOCK, ttl=_LOCK_TTL_S), max(_QUEUE_S, self._store.timeout_s)
        if not lock.acquire(timeout=limit_s):
            raise Busy(f"the file system's lock was not free within {limit_s:g} s; nothing was changed")
        self._stack.callback(_release, lock)
        self.has_lock = True
        if self._store.read([(b"EXISTS", GATE)]) == [1]:
            self._open_gate()

    def escalate(self, *, at_once: bool, optional: bool) -> None:
        """Take the lock, and the next time or `at_once`, the gate. If `optional`, do without when they are denied."""
        if self._denied:
            polling.sleep(self._store.timeout_s / _MAX_ATTEMPTS)
            return
        try:
            had_lock = self.has_lock
            if not had_lock:
                self.take_lock()
            if had_lock or at_once:
                self._close_gate()
        except ReplyError as error:
            if not optional or error.code != "NOPERM":
                raise
            self._denied = True

    def _close_gate(self) -> None:
        if not self._has_gate:
            self._has_gate = True
            self._stack.callback(self._open_gate)
        with suppress(Uncertain):
            self._store.write([(b"SET", GATE, b"", b"NX")])

    def _open_gate(self) -> None:
        with suppress(RaftkvError):  # otherwise the next holder opens it
            self._store.write([(b"DEL", GATE)])
