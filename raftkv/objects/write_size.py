"""Refuses a write that exceeds the server's limits, before it is sent."""

from typing import Final

from raftkv.client.command import AnyCommand
from raftkv.errors import InvalidRequest
from raftkv.kv.limits.size_limits import MAX_ARGUMENTS, MAX_WRITE_BYTES

_FRAME_ARGUMENTS: Final = 8
"""Number of arguments that the client adds to a request."""


def check_size(commands: list[AnyCommand]) -> None:
    """Raise `InvalidRequest` unless `commands` fit in one log entry."""
    arguments, size_bytes = _FRAME_ARGUMENTS, 0
    for command in commands:
        arguments += len(command.args) + 1
        size_bytes += sum(map(len, command.args))
    if arguments > MAX_ARGUMENTS or size_bytes > MAX_WRITE_BYTES:
        raise InvalidRequest(
            f"the write has {size_bytes} bytes in {arguments} arguments, but one log entry holds at most "
            f"{MAX_WRITE_BYTES} bytes in {MAX_ARGUMENTS} arguments; write less at a time"
        )
