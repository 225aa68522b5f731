"""The wrappers that run a data command in one of the databases 1 to 15.

A command that is not wrapped runs in database 0. Only data commands are wrapped: a transaction or a session command
holds wrapped commands instead. `Inner` is filled in by `kv.command_codec`, so a wrapper and its command are decoded
together, and wrappers cannot nest.
"""

from collections.abc import Hashable
from typing import Annotated, ClassVar, Generic, Self, TypeVar

from msgspec import Meta, structs

from raftkv.kv.command import Command, Read, Write
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.replies import Reply
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.state.keyspace import Changes, Keyspace

Database = Annotated[int, Meta(ge=0, lt=DATABASES)]

# ruff: noqa: UP046 - `command_codec` evaluates the fields in this module, where type parameters would be unknown
InnerRead = TypeVar("InnerRead", bound=Read)
InnerWrite = TypeVar("InnerWrite", bound=Write)
InnerBlocking = TypeVar("InnerBlocking", bound=Blocking)


def _apply_in(database: int, command: Read | Write, changes: Changes) -> Reply:
    with changes.selected(database):
        return command.apply(changes)


class ReadIn(Read, Generic[InnerRead], frozen=True, array_like=True, gc=False, tag=400):
    """A read in `database`."""

    since_version: ClassVar[int] = 2
    per_database: ClassVar[bool] = False
    wraps: ClassVar[type[Command] | None] = Read

    database: Database
    command: InnerRead

    @property
    def slow(self) -> bool:  # type: ignore[override]
        return self.command.slow

    @property
    def guard(self) -> bool:  # type: ignore[override]
        return self.command.guard

    def read(self, keys: Keyspace) -> Reply:
        with keys.selected(self.database):
            return self.command.read(keys)

    def apply(self, changes: Changes) -> Reply:
        return _apply_in(self.database, self.command, changes)


class WriteIn(Write, Generic[InnerWrite], frozen=True, array_like=True, gc=False, tag=401):
    """A write in `database`."""

    since_version: ClassVar[int] = 2
    per_database: ClassVar[bool] = False
    wraps: ClassVar[type[Command] | None] = Write

    database: Database
    command: InnerWrite

    @property
    def slow(self) -> bool:  # type: ignore[override]
        return self.command.slow

    def apply(self, changes: Changes) -> Reply:
        return _apply_in(self.database, self.command, changes)


class BlockingIn(Blocking, Generic[InnerBlocking], frozen=True, array_like=True, gc=False, tag=402):
    """One attempt of a blocking command in `database`.

    A push wakes the clients that wait for that key name in any database. So each database has its own `group`: a client
    that finds nothing must not keep the next one, in another database, from trying.
    """

    since_version: ClassVar[int] = 2
    per_database: ClassVar[bool] = False
    wraps: ClassVar[type[Command] | None] = Blocking

    database: Database
    command: InnerBlocking

    @property
    def of(self) -> int:  # type: ignore[override]
        return self.command.of

    @property
    def nothing(self) -> Reply:  # type: ignore[override]
        return self.command.nothing

    @property
    def shares(self) -> bool:  # type: ignore[override]
        return self.command.shares

    @property
    def any_replica(self) -> bool:  # type: ignore[override]
        return self.command.any_replica

    @property
    def sources(self) -> tuple[bytes, ...]:
        return self.command.sources

    @property
    def group(self) -> Hashable:
        return None if self.shares else (self.database, self.of, self.command.group)

    def begin(self) -> Self:
        return structs.replace(self, command=self.command.begin())

    def again(self, reply: Reply) -> Self | None:
        following = self.command.again(reply)
        return None if following is None else structs.replace(self, command=following)

    def as_read(self) -> Read | None:
        read = self.command.as_read()
        return None if read is None else ReadIn(self.database, read)

    def apply(self, changes: Changes) -> Reply:
        return _apply_in(self.database, self.command, changes)


_WRAPPERS = (ReadIn, WriteIn, BlockingIn)


def wrap(command: Read | Write, database: int) -> Read | Write:
    """Return the data command `command` in its wrapper for `database`."""
    if isinstance(command, Read):
        return ReadIn(database, command)
    if isinstance(command, Blocking):
        return BlockingIn(command.timeout_ms, False, database, command)
    return WriteIn(database, command)


def unwrapped(command: Command) -> Command:
    """Return the command inside `command` if that is a wrapper, otherwise `command`."""
    return command.command if isinstance(command, _WRAPPERS) else command
