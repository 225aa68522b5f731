"""Which writes may enlarge the state. A cluster that is short of space refuses those, and accepts the rest.

The rest are the writes that Redis accepts when it is out of memory: those that delete, pop, trim or expire. They include
the bookkeeping that clients need in order to get that far, such as sessions, leases, locks, acknowledgements and
users. A write counts as growth unless its class sets `grows` to False.

This is no machine rule: it only decides what enters the log.
"""

from typing import Final

from msgspec import Struct

from raftkv.kv.command import Command
from raftkv.kv.commands import generic, hashes, lists, sessions, streams, strings
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.commands.table import decode_logged
from raftkv.kv.commands.transactions import Transaction

MIN_ROOM_BYTES: Final = 1 << 20
"""The least room that a node reports until it is out of space."""

# Keys of the file system (`raftkv.fs.layout`).
_FS_GATE: Final = b"raftfs:gate"
_FS_JOURNAL: Final = b"raftfs:journal"
_FS_STAGED_REMOVAL: Final = b"raftfs:staged:removal:"

_JOURNAL_UPKEEP: Final = b":raftkv-upkeep"
_JOURNAL_WRITES: Final = (hashes.SetFields, lists.ListPush, streams.Append, strings.Set)


class GrowthLimit(Struct, frozen=True):
    """How much the state may still grow. With `room_bytes` of 0 it may not, and `reason` says why."""

    room_bytes: int
    reason: str = ""

    @property
    def is_short(self) -> bool:
        """Whether the space is used up, or nearly."""
        return self.room_bytes <= MIN_ROOM_BYTES

    def refusal(self, size: int) -> str | None:
        """Return why a write of `size` bytes that may enlarge the state is refused, or None if it fits."""
        if not self.room_bytes:
            return self.reason
        if size > self.room_bytes:
            return f"the write has {size} bytes, and the disk or the quota leaves room for {self.room_bytes}"
        return None


def may_grow(command: Command) -> bool:
    """Return whether `command`, or any command inside it, may enlarge the state.

    A script is judged by its calls instead, when the leader runs it (`kv.scripts.dry_run`).
    """
    command = unwrapped(command)
    match command:
        case sessions.Once(command=data):
            return bool(data) and any(map(may_grow, decode_logged(data)))
        case Transaction(commands=data):
            members = [unwrapped(member) for member in decode_logged(data)]
            if any(map(_lets_files_be_removed, members)) or _is_journal_upkeep(members):
                return False
            deletes = any(isinstance(member, generic.Delete | hashes.DeleteFields) for member in members)
            return any(may_grow(member) and not (deletes and _is_bookkeeping(member)) for member in members)
    return command.grows


def _is_bookkeeping(command: Command) -> bool:
    """Return whether `command` stores no more than a number.

    A transaction that deletes may also count and mark what it deletes, as the file system's do.
    """
    if isinstance(command, strings.Set):
        return not command.value
    return isinstance(command, strings.IncrementBy | hashes.IncrementField)


def _is_journal_upkeep(members: list[Command]) -> bool:
    """Return whether a transaction is one without which a `Machine` could not open, or replace its journal.

    It begins by reading a marker key (`raftkv.objects.machine.journal`), and adds only to that journal's keys.
    """
    marker = members[0] if members else None
    if not isinstance(marker, strings.Get) or not marker.key.endswith(_JOURNAL_UPKEEP):
        return False
    prefix = marker.key.removesuffix(_JOURNAL_UPKEEP) + b":"
    return all(
        isinstance(member, _JOURNAL_WRITES) and (member.key + b":").startswith(prefix)
        for member in filter(may_grow, members)
    )


def _lets_files_be_removed(command: Command) -> bool:
    """Return whether `command` marks a transaction without which the file system could not delete.

    A large removal is first staged as a list, and a contended one closes the gate. Every operation waits for a journal
    that has begun, whose steps only move what the journal already stores.
    """
    match command:
        case lists.ListPush(key=key):
            return key.startswith(_FS_STAGED_REMOVAL)
        case lists.ListPop(key=key):
            return key == _FS_JOURNAL
        case strings.SetWith(key=key):
            return key == _FS_GATE
    return False
