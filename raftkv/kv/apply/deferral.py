"""Deferral: how commands that do not fit an entry move to a later one.

All other writes wait while an entry is applied, so an entry stops taking commands once its load (`Changes.load`)
reaches `ENTRY_LOAD`. The remaining commands get the reply `DEFERRED`. That uses up their sequence numbers and is stored
like any reply, so a deferred command has certainly not been applied, however often its session batch is sent. Its node
submits it again under a new number (`router.replicated.resubmission`).

* **Order.** After a session's command is deferred, so are all its later ones, until a session batch arrives whose floor
  shows that the node has seen every deferral (`SessionChanges.must_defer`).
* **Progress.** Each session may add a small share to a full entry, so its first command runs.
* **Memory.** From version 10, an entry whose commands have handled `ENTRY_BYTES` takes no more, not even from a share.
  The leader puts each node's commands first in turn.
* **Replies.** From version 10, a command is also deferred once its node has yet to acknowledge a certain size of replies
  (`kv.sessions.Limits`). So a node never gets more than that and one reply, before it can hold back its further writes.
* Unconditional writes are deferred only to keep the order, never for load. They cost little beyond their size, and
  `RAFTKV.ACK leader` acknowledges them before they are applied.

A script whose record does not fit the state is deferred in the same way (`kv.scripts.replay`), and so is a logged read
that turns out to be long (`kv.commands.short_read`).

Version 1 entries defer nothing.
"""

from collections.abc import Callable
from typing import Final

from raftkv.kv.command import Command
from raftkv.kv.commands.in_database import WriteIn
from raftkv.kv.commands.strings import Set, SetFor, SetMany, SetWith
from raftkv.kv.limits.size_limits import UNLIMITED_BYTES
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state.keyspace import LOAD_PER_ROW, Changes

ENTRY_LOAD: Final = 300_000
"""The load, in steps, that fills an entry. A machine rule."""

ENTRY_BYTES: Final = 16 << 20
"""The bytes visited, rewritten or returned that end an entry. Writing its rows takes three times their memory."""

_SHARES: Final = 16
"""A session's share of a full entry is this fraction of it."""

DEFERRED: Final = Failure("DEFERRED", "not applied")
"""Read by the node that submitted the command. No client sees it."""


def is_unconditional(command: Command) -> bool:
    """Return whether `command` replies OK whatever the state is."""
    if type(command) is WriteIn:
        command = command.command
    return isinstance(command, Set | SetFor | SetMany) or (
        isinstance(command, SetWith) and not (command.condition or command.answer_old)
    )


def count_applied(replies: list[Reply]) -> int:
    """Return how many of the replies to a session batch precede the deferred ones, which are always the last."""
    return replies.index(DEFERRED) if replies and replies[-1] == DEFERRED else len(replies)


class EntryCapacity:
    """Decides which commands still fit one entry.

    Args:
        changes: the entry's changes, whose load is watched.
        full_load: the load that fills the entry; None for no limit.
        on_command: in a dry run, is called before each command that may be a script.
    """

    def __init__(self, changes: Changes, full_load: int | None, on_command: Callable[[], None] | None = None) -> None:
        self._on_command = on_command
        self._changes = changes
        self._full_load = full_load
        self._used: dict[bytes, int] = {}
        self._session = b""
        self._start = 0
        """The entry's load, less what the current session has added."""
        self._end_bytes = 0
        """The entry's `Budget.handled_bytes` at which it ends; 0 before its first command."""

    def switch_to(self, session: bytes) -> None:
        """Charge the following commands to `session`."""
        load = self._changes.load
        if not self._end_bytes:  # the cleanup before the commands must not keep them all out
            is_bounded = self._changes.rules.bounds_memory
            self._end_bytes = self._changes.budget.handled_bytes + ENTRY_BYTES if is_bounded else UNLIMITED_BYTES
        self._used[self._session] = load - self._start
        self._session = session
        self._start = load - self._used.get(session, 0)

    @property
    def _has_ended(self) -> bool:
        return self._changes.budget.handled_bytes >= self._end_bytes

    def free_rows(self) -> int:
        """Return a number of changed rows below which `admits` is true, as long as the budget is not charged."""
        if self._on_command is not None or self._full_load is None or self._has_ended:
            return 0
        return (self._full_load - self._changes.budget.load) // LOAD_PER_ROW

    def admits(self, command: Command) -> bool:
        """Return whether `command`, the next of the current session, is applied in this entry."""
        if self._on_command is not None:
            self._on_command()
        if self._full_load is None:
            return True
        if self._has_ended:
            return is_unconditional(command)
        load = self._changes.load
        return load < self._full_load or load - self._start <= self._full_load // _SHARES or is_unconditional(command)
