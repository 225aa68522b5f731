"""Recognizes *pops*: the writes whose reply may be the only copy of what they remove.

A pop that may be in the log does not time out, because it could be applied after its client had been answered
UNCERTAIN. A command in a client session is no pop, since its client gets the stored reply by retrying.
Every script that may write counts as a pop, because no node knows in advance what it will return.
"""

from collections.abc import Iterator, Sequence

from raftkv.errors import ProtocolError
from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.functions import LoadLibraries
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.commands.scripting import SCRIPT_MARKER, Eval, Mode
from raftkv.kv.commands.strings import SetIf, SetWith
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.commands.transactions import Transaction


def is_pop(command: Command) -> bool:
    """Return whether the reply to `command` may be the only copy of what it removes."""
    command = unwrapped(command)
    if isinstance(command, Transaction):
        return _holds_pop(command.commands)
    if isinstance(command, Eval):
        return command.mode is Mode.RUN and type(command) is not LoadLibraries
    if isinstance(command, SetWith | SetIf):
        return command.answer_old
    return command.pops


def _holds_pop(commands: bytes) -> bool:
    """Return whether the encoded `commands` hold a pop, or a read and then a removal, such as LRANGE and LTRIM."""
    has_read = False
    for member in _members(commands):
        if is_pop(member) or (has_read and unwrapped(member).removes):
            return True
        has_read |= member.kind is Kind.READ
    return False


def scripts_in(command: Command) -> Iterator[Eval]:
    """Yield the scripts in `command` that may write."""
    command = unwrapped(command)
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
