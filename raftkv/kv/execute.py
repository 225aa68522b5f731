"""Executes one command under a savepoint, so that a failed command changes nothing and does not affect later ones."""

from typing import Final

from raftkv.errors import RaftkvError
from raftkv.kv.command import Kind, Read, Write
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import CommandError, Failure, Reply, reply_bytes
from raftkv.kv.state.keyspace import Changes

INTERNAL_ERROR: Final = Failure("ERR", "internal error; the command had no effect")
"""The reply to a command that raised an unexpected exception."""

_READ: Final = Kind.READ


class Misrouted(RaftkvError):
    """A command has reached a slot that it may not use (`kv.shards.ownership`).

    Unlike a `CommandError`, this also ends the transaction or script around the command.
    """

    def __init__(self, failure: Failure) -> None:
        super().__init__(failure)
        self.failure = failure


def apply_one(command: Read | Write, changes: Changes) -> Reply:
    """Apply `command` to `changes`.

    A command that wraps others calls this for each of them. That moves the savepoint, so the wrapper must not fail
    afterwards.

    Returns:
        The reply. If it is an error, the command has changed nothing.

    Raises:
        Misrouted: the command has changed nothing, and the caller must undo its transaction.
        RaftkvError, MemoryError, RecursionError, OSError: a local failure; discard `changes`.
        TooSlowForLoop: discard `changes`, and apply the entry again without the inline limit.
    """
    changes.mark()
    if changes.access_log is not None and changes.access_log.records_reads and command.kind is _READ:
        changes.access_log.add_read(command, changes.rows)
    try:
        reply = command.apply(changes)
    except CommandError as error:
        changes.rollback()
        return error.failure
    except Misrouted:
        changes.rollback()
        raise
    except RaftkvError, TooSlowForLoop, MemoryError, RecursionError, OSError:
        raise
    except Exception as error:
        # A bug in a command occurs on every replica alike, so it becomes an ordinary error reply and the cluster keeps
        # running.
        changes.rollback()
        changes.faults.append(error)
        return INTERNAL_ERROR
    if changes.observer is not None:
        try:
            changes.observer.applied(changes, command, reply)
        except RaftkvError, MemoryError, OSError:
            raise
        except Exception as error:  # other replicas may have no observer, so its bug must not change the reply
            changes.faults.append(error)
    return reply


def read_one(command: Read | Write, changes: Changes) -> Reply:
    """Execute a read that was logged between writes, and charge its reply to the budget. Raises like `apply_one`."""
    reply = apply_one(command, changes)
    try:
        changes.budget.answer(reply_bytes(reply))
    except CommandError as error:
        return error.failure
    return reply
