"""Recognizes *pops*: the writes whose reply may be the only copy of what they remove.

A pop that may be in the log does not time out, because it could be applied after its client had been answered
UNCERTAIN. A command in a client session is no pop, since its client gets the stored reply by retrying.
Every script that may write counts as a pop, because no node knows in advance what it will return.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.errors import ProtocolError
from raftkv.kv.command import Command, Kind
from raftkv.kv.commands import (
    blocking,
    consumer_groups,
    generic,
    hash_combined,
    hashes,
    lists,
    sets,
    sorted_sets,
    streams,
    strings,
)
from raftkv.kv.commands.functions import LoadLibraries
from raftkv.kv.commands.in_database import BlockingIn, WriteIn
from raftkv.kv.commands.scripting import SCRIPT_MARKER, Eval, Mode
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.commands.transactions import Transaction

_POPS: Final = (
    blocking.BlockingMove,
    blocking.BlockingPop,
    blocking.BlockingPopFirst,
    blocking.BlockingPopFromFirst,
    blocking.BlockingPopMember,
    consumer_groups.AwaitGroup,
    consumer_groups.ReadGroup,
    hash_combined.GetAndDeleteFields,
    lists.ListMove,
    lists.ListPop,
    lists.ListPopFirst,
    sets.PopMembers,
    sorted_sets.PopFromFirst,
    sorted_sets.PopMembers,
    strings.GetAndDelete,
)

_REMOVALS: Final = (
    generic.Delete,
    hashes.DeleteFields,
    lists.ListRemove,
    lists.ListTrim,
    sets.RemoveMembers,
    sorted_sets.RemoveMembers,
    sorted_sets.RemoveRange,
    streams.Delete,
    streams.Trim,
)


def is_pop(command: Command) -> bool:
    """Return whether the reply to `command` may be the only copy of what it removes."""
    command = _unwrapped(command)
    if isinstance(command, Transaction):
        return holds_pop(command.commands)
    if isinstance(command, Eval):
        return command.mode is Mode.RUN and type(command) is not LoadLibraries
    if isinstance(command, strings.SetWith | strings.SetIf):
        return command.answer_old
    return isinstance(command, _POPS)


def holds_pop(commands: bytes) -> bool:
    """Return whether the encoded `commands` hold a pop, or a read and then a removal, such as LRANGE and LTRIM."""
    has_read = False
    for member in _members(commands):
        if is_pop(member) or (has_read and isinstance(_unwrapped(member), _REMOVALS)):
            return True
        has_read |= member.kind is Kind.READ
    return False


def scripts_in(command: Command) -> Iterator[Eval]:
    """Yield the scripts in `command` that may write."""
    command = _unwrapped(command)
    if isinstance(command, Transaction) and SCRIPT_MARKER in command.commands:
        for member in _members(command.commands):
            yield from scripts_in(member)
    elif isinstance(command, Eval) and is_pop(command):
        yield command


def _members(commands: bytes) -> Sequence[Command]:
    try:
        return decode_logged(commands)
    except ProtocolError:  # the state machine will refuse them
        return ()


def _unwrapped(command: Command) -> Command:
    return command.command if isinstance(command, WriteIn | BlockingIn) else command
