"""Recognizes *pops*: the writes whose reply may be the only copy of what they remove.

A pop that may be in the log does not time out, because it could be applied after its client had been answered
UNCERTAIN. A command in a client session is no pop, since its client gets the stored reply by retrying.
script_pops.py decides for scripts.
"""

from __future__ import annotations

from collections.abc import Callable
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
from raftkv.kv.commands.in_database import BlockingIn, WriteIn
from raftkv.kv.commands.scripting import Eval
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

POP_NAMES: Final = frozenset(
    b"blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin getdel getset hgetdel lmove lmpop lpop rpop rpoplpush "
    b"spop xreadgroup zmpop zpopmax zpopmin".split()
)
REMOVAL_NAMES: Final = frozenset(
    b"del hdel lrem ltrim srem unlink xdel xtrim zrem zremrangebylex zremrangebyrank zremrangebyscore".split()
)
"""These and `POP_NAMES` are the requests of the classes above, as a script's text names them."""


def is_pop(command: Command, script_pops: Callable[[Eval], bool]) -> bool:
    """Return whether the reply to `command` may be the only copy of what it removes."""
    command = _unwrapped(command)
    if isinstance(command, Transaction):
        return holds_pop(command.commands, script_pops)
    if isinstance(command, Eval):
        return script_pops(command)
    if isinstance(command, strings.SetWith | strings.SetIf):
        return command.answer_old
    return isinstance(command, _POPS)


def holds_pop(commands: bytes, script_pops: Callable[[Eval], bool]) -> bool:
    """Return whether the encoded `commands` hold a pop, or a read and then a removal, such as LRANGE and LTRIM."""
    try:
        members = decode_logged(commands)
    except ProtocolError:  # the state machine will refuse them
        return False
    has_read = False
    for member in members:
        if is_pop(member, script_pops) or (has_read and isinstance(_unwrapped(member), _REMOVALS)):
            return True
        has_read |= member.kind is Kind.READ
    return False


def _unwrapped(command: Command) -> Command:
    return command.command if isinstance(command, WriteIn | BlockingIn) else command
