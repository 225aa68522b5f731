"""The commands that concern two databases: MOVE, COPY with DB, and SWAPDB. `kv.rows.databases` describes the rows.

A collection's elements are stored with their database, so MOVE copies them, as COPY does.
"""

from collections.abc import Sequence
from functools import partial
from typing import ClassVar, Final

from raftkv.kv.arguments import NO_DATABASE, SYNTAX_ERROR, database, integer_32
from raftkv.kv.command import Command, Spec, Write
from raftkv.kv.commands.declaration import NO_KEYS, TWO_KEYS, build_spec
from raftkv.kv.commands.generic import Copy, SwapDatabase
from raftkv.kv.commands.in_database import Database
from raftkv.kv.key_events import Event, EventClass, Events, Outcome
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.state.keyspace import ELEMENTS_PER_COMMAND, Changes

_SAME: Final = "source and destination objects are the same"


class CopyToDatabase(Write, frozen=True, array_like=True, gc=False, tag=403):
    """COPY with the option DB."""

    logged_as: ClassVar[str] = "COPY"
    since_version: ClassVar[int] = 2
    slow: ClassVar[bool] = True
    recreates = True
    replaces = True

    key: bytes
    to: bytes
    replace: bool
    target: Database

    def apply(self, changes: Changes) -> Reply:
        changes.check_databases(changes.database, self.target)
        before = changes.value(self.key)
        with changes.selected(self.target):
            return Copy(self.key, self.to, self.replace).put_copy(changes, before)

    def events(self, outcome: Outcome) -> Events:
        if outcome.reply:
            yield Event(EventClass.GENERIC, "copy_to", self.to, self.target)


class Move(Write, frozen=True, array_like=True, gc=False, tag=404):
    """MOVE. Replies 1 if the key exists here and not in the database `target`."""

    logged_as: ClassVar[str] = "MOVE"
    since_version: ClassVar[int] = 2
    slow: ClassVar[bool] = True
    grows = False
    replaces = True

    key: bytes
    target: Database

    def apply(self, changes: Changes) -> Reply:
        changes.check_databases(changes.database, self.target)
        before = changes.value(self.key)
        with changes.selected(self.target):
            copied = Copy(self.key, self.key, False).put_copy(changes, before)
        if copied and before is not None:
            changes.delete(self.key, before)
        return copied

    def events(self, outcome: Outcome) -> Events:
        if outcome.reply:
            yield Event(EventClass.GENERIC, "move_from", self.key)
            yield Event(EventClass.GENERIC, "move_to", self.key, self.target)


class SwapDatabases(Write, frozen=True, array_like=True, gc=False, tag=405):
    """SWAPDB of two different databases."""

    logged_as: ClassVar[str] = "SWAPDB"
    since_version: ClassVar[int] = 2
    grows = False

    first: Database
    second: Database

    def apply(self, changes: Changes) -> Reply:
        changes.swap(self.first, self.second)
        return OK


def _parse_copy(selected: int, args: Sequence[bytes]) -> Command:
    replace, target = False, selected
    position = 3
    while position < len(args):
        option = args[position].upper()
        if option == b"DB" and position + 1 < len(args):
            position += 1
            target = database(args[position])
        elif option == b"REPLACE":
            replace = True
        else:
            fail(SYNTAX_ERROR)
        position += 1
    if target != selected:
        return CopyToDatabase(args[1], args[2], replace, target)
    if args[1] == args[2]:
        fail(_SAME)
    return Copy(args[1], args[2], replace)


def _parse_move(selected: int, args: Sequence[bytes]) -> Command:
    target = database(args[2])
    if target == selected:
        fail(_SAME)
    return Move(args[1], target)


def _parse_swapdb(args: Sequence[bytes]) -> Command:
    first, second = integer_32(args[1], "invalid first DB index"), integer_32(args[2], "invalid second DB index")
    if not (0 <= first < DATABASES and 0 <= second < DATABASES):
        fail(NO_DATABASE)
    return SwapDatabase() if first == second else SwapDatabases(first, second)


def specs(selected: int) -> tuple[Spec, ...]:
    """Return the table entries for a connection that has selected the database `selected`."""
    return (
        build_spec(
            "copy",
            -3,
            "write denyoom",
            partial(_parse_copy, selected),
            "Copy the value of a key to another key",
            "generic",
            since="6.2.0",
            keys=TWO_KEYS,
            key_flags="RO access, OW update",
            differs=f"copies at most {ELEMENTS_PER_COMMAND:,} elements; a sorted set member counts as 2, and a hash "
            "field with a TTL as 3",
        ),
        build_spec(
            "move",
            3,
            "write fast",
            partial(_parse_move, selected),
            "Move a key to another database",
            "generic",
            since="1.0.0",
            differs="copies the elements of a collection, within the limit of `COPY`",
        ),
        build_spec(
            "swapdb",
            3,
            "write fast",
            _parse_swapdb,
            "Swap two databases",
            "server",
            since="4.0.0",
            keys=NO_KEYS,
            categories="keyspace dangerous",
            differs="aborts every transaction that watches a key in either database, even a missing key",
        ),
    )
