"""The limit on the encoded size of a write, which is what the log and the peer protocol carry.

The limits on requests count arguments. Their encoding can be several times as large: a registry key becomes a range,
each script names its user, and a stream's `$` becomes an ID. So the write session, which encodes every write, checks
this limit before it assigns a sequence number.

Invariants:

- Every leader accepts a session batch of this size. A larger one would be refused and resent forever, with all later
  writes of its node behind it.
- Such a session batch fits a log entry. The records of its scripts get the rest (`kv.scripts.dry_run`).
"""

from typing import Final

from msgspec import structs

from raftkv.kv.command import Command
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.table import decode_logged, encode_commands
from raftkv.kv.commands.task_completion import CompleteTask
from raftkv.kv.replies import Failure
from raftkv.node.router.interfaces import RouterSettings

OVERHEAD_BYTES: Final = 64
"""The most that a session batch takes in an entry beyond its commands."""

_ARGUMENT_BYTES: Final = 11
"""The allowance for encoding an argument. It covers the length prefix, the enclosing arrays, a one-digit number encoded
in 8 bytes, and half the growth of a stream key's `$` into an ID."""


def max_encoded_bytes(settings: RouterSettings) -> int:
    """Return the most bytes of commands in a session batch."""
    return settings.max_entry_bytes + _ARGUMENT_BYTES * settings.max_arguments + OVERHEAD_BYTES


def too_large(size: int, limit: int) -> Failure:
    """Return the definite error for a write whose encoding has `size` bytes."""
    return Failure(
        "ERR",
        f"the write takes {size} bytes when it is encoded for the log, and the limit is {limit}; "
        "it had no effect, split it into smaller ones",
    )


def substitute_for(command: Command, failure: Failure) -> Command | None:
    """Return what to log in place of a refused `command`, or None if replying `failure` is enough.

    In a client session the refusal must use up the sequence number. A task whose writes are refused fails its attempt,
    which would otherwise run until its timeout.
    """
    if isinstance(command, CompleteTask):
        text = f"the writes are too large, so nothing was committed: {failure.code} {failure.message}"
        return structs.replace(command, commands=encode_commands([]), result=b"", refusal=text.encode())
    if type(command) is not Once:
        return None
    if command.command and (inner := substitute_for(decode_logged(command.command)[0], failure)) is not None:
        return structs.replace(command, command=encode_commands([inner]))
    return structs.replace(command, command=b"", refusal=failure, waits=False)
