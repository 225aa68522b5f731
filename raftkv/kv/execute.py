"""How one command is applied: with a savepoint, so that one that fails leaves nothing behind, and never to the harm of those after it."""

from __future__ import annotations

from typing import Final

from raftkv.errors import RaftkvError
from raftkv.kv.command import Read, Write
from raftkv.kv.cost_limits import TakesLong
from raftkv.kv.keyspace import Changes
from raftkv.kv.replies import CommandError, Failure, Reply, reply_bytes

INTERNAL_ERROR: Final = Failure("ERR", "internal error; the command had no effect")
"""The answer of a command that failed as none may."""


def apply_one(command: Read | Write, changes: Changes) -> Reply:
    """Apply `command` to `changes`. A command that is made of others calls this for each of them, and must not fail after that.

    Returns:
        Its reply, or the error that it answers: then it has changed nothing.

    Raises:
        RaftkvError, MemoryError, RecursionError, OSError: what is underneath failed; nothing may be made of `changes`.
        TakesLong: nor then; it is to be applied to others, which have time.
    """
    changes.mark()
    try:
        return command.apply(changes)
    except CommandError as error:
        changes.rollback()
        return error.failure
    except (RaftkvError, TakesLong, MemoryError, RecursionError, OSError):
        raise
    except Exception as error:
        # A bug in a command: the same on every replica, so it is an answer like any other, and the cluster goes on.
        changes.rollback()
        changes.faults.append(error)
        return INTERNAL_ERROR


def read_one(command: Read | Write, changes: Changes) -> Reply:
    """The reply to a read that stands between writes in the log, which counts among the long ones of its entry.

    Raises:
        RaftkvError, TakesLong, MemoryError, RecursionError, OSError: as `apply_one`.
    """
    reply = apply_one(command, changes)
    try:
        changes.budget.answer(reply_bytes(reply))
    except CommandError as error:
        return error.failure
    return reply
