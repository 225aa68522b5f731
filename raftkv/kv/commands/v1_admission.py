"""Commands that are kept out of version 1 entries because they could stall every replica.

The version 1 budget does not count the work of these commands, and its rules are frozen. So they are refused before
they enter the log, as a command of a newer version is. Version 2 counts the work and accepts them.
"""

from __future__ import annotations

from typing import Final

from raftkv.kv.command import Command
from raftkv.kv.commands.consumer_groups import AwaitGroup, ReadGroup
from raftkv.kv.commands.hashes import ExpireFields, PersistFields
from raftkv.kv.commands.known_scripts import RunScript
from raftkv.kv.commands.sort import Order, Sort, SortedElements

_MAX_PATTERN_BYTES: Final = 4 << 10
_MAX_CONSTANT_PATTERNS: Final = 8
_MAX_REPEATED_BYTES: Final = 16 << 20
_MAX_EXPIRY_FIELDS: Final = 10_000


def may_stall_version_1(command: Command) -> bool:
    """Whether `command` repeats, for each element or key, work that version 1 does not count."""
    if isinstance(command, Sort | SortedElements):
        return _has_costly_patterns(command.order)
    if isinstance(command, ExpireFields | PersistFields):
        return len(command.fields) > _MAX_EXPIRY_FIELDS
    if isinstance(command, ReadGroup | AwaitGroup):
        request = command.request
        return (len(request.group) + len(request.consumer)) * (len(request.keys) - 1) > _MAX_REPEATED_BYTES
    return (
        isinstance(command, RunScript)
        and command.loops
        and any(len(each) > _MAX_PATTERN_BYTES for each in command.arguments)
    )


def _has_costly_patterns(order: Order) -> bool:
    if any(len(pattern) > _MAX_PATTERN_BYTES for pattern in (order.by or b"", *order.gets)):
        return True
    return sum(b"*" not in pattern for pattern in order.gets) > _MAX_CONSTANT_PATTERNS
