"""The base classes of commands, and `Spec`, a command's entry in the command table.

The node that receives a request parses it once, into a `Read`, a `Write` or a `ConnectionCommand`. Each is a small
frozen struct. Reads and writes are sent between nodes and stored in the log, so their tags and field order are a stored
format. A tag is never reused, and a command's behaviour may change only with a new machine version. An older release
silently skips fields that it does not know, so a new option of a released command needs a new class with its own tag
and `since_version`.

The concrete commands are in `kv.commands`, and `kv.commands.declaration` builds their `Spec`s.
"""

import enum
from collections.abc import Callable, Iterable
from typing import ClassVar, Final

from msgspec import Struct

from raftkv.errors import InvariantBroken
from raftkv.kv.key_access import KeyFinder, Keys, Request, every_key
from raftkv.kv.key_events import Events, Outcome
from raftkv.kv.limits.size_limits import SIZE_LIMITS
from raftkv.kv.replies import Reply
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.versions import FIRST_VERSION

MAX_KEY_BYTES: Final = SIZE_LIMITS.name_bytes
"""The maximum key length, at the newest version."""

MAX_REPLY_BYTES: Final = SIZE_LIMITS.reply_bytes
"""The maximum reply size of a command that names or finds many keys, at the newest version."""


class Kind(enum.Enum):
    """Where a command is executed."""

    READ = "read"
    """By the state machine, without changing it."""
    WRITE = "write"
    """By the state machine, through the log."""
    CONNECTION = "connection"
    """By the node that holds the connection. The command concerns that node or that connection."""


class Command(Struct, frozen=True, array_like=True, gc=False):
    """The base class of all commands.

    Attributes:
        slow: the command may visit many rows, and runs off the event loop.
        since_version: the first machine version that knows the command. Until the cluster reaches it, the command is
            refused (`router.frontend.version_gate`).
    """

    kind: ClassVar[Kind]
    slow: ClassVar[bool] = False
    since_version: ClassVar[int] = FIRST_VERSION
    guard: ClassVar[bool] = False
    """Whether its failure rolls back the whole transaction around it. Its `Spec` then has the flag `guard`."""
    per_database: ClassVar[bool] = True
    """Whether it is wrapped to run in a database other than 0 (`kv.commands.in_database`)."""
    spans_slots: ClassVar[bool] = False
    """Whether it may use any row of a sharded group, like the cleanup (`kv.shards.ownership`)."""
    wraps: ClassVar[type[Command] | None] = None
    """For such a wrapper, the base class of the commands that it holds."""
    grows: ClassVar[bool] = False
    """Whether it may enlarge the state, and is refused when space is short (`kv.apply.growth`). True for writes by default."""
    pops: ClassVar[bool] = False
    """Whether its reply may be the only copy of what it removes, so that it must not time out (`replicated.pops`)."""
    removes: ClassVar[bool] = False
    """Whether it removes keys or elements without returning them. After a read in a transaction, that is a pop too."""
    replaces: ClassVar[bool] = False
    """Whether it deletes or replaces every key that it writes, whatever that held. An undo leaves those keys alone."""
    recreates: ClassVar[bool] = False
    """Whether it deletes an existing target first, which then causes the keyspace event `new`."""
    logged_as: ClassVar[str] = ""
    """The Redis command under which the history lists a write. Without one, it is listed under its class's name."""

    def logged_name(self) -> str:
        """Return `logged_as`. A class whose fields decide the name, as between LPUSH and RPUSH, overrides this."""
        return self.logged_as

    def events(self, outcome: Outcome) -> Events:
        """Return the keyspace events of a successful write.

        A command that does not override this causes none. That includes those that only run other commands, which are
        recorded one by one.
        """
        return ()

    def named_keys(self, access: int) -> list[Keys]:
        """Return the names that a coordination command touches, for access control. One that names none touches all."""
        return [every_key(access)]

    def with_random(self, number: int) -> Command:
        """Return a copy that carries a 63-bit random seed. Only commands whose `Spec` sets `random` support this.

        The node that receives the request draws the seed, so that execution is deterministic.
        """
        raise InvariantBroken(f"{type(self).__name__} takes no random seed")


class Read(Command, frozen=True, array_like=True, gc=False):
    """A command that changes nothing."""

    kind: ClassVar[Kind] = Kind.READ

    def read(self, keys: Keyspace) -> Reply:
        """Compute the reply from `keys` alone.

        Raises:
            CommandError: the reply is an error.
        """
        raise InvariantBroken(f"{type(self).__name__} does not implement read()")

    def apply(self, changes: Changes) -> Reply:
        """Compute the reply inside a log entry, such as a transaction, seeing the changes made so far.

        Raises:
            CommandError: the reply is an error.
        """
        lookups, misses = changes.lookups, changes.misses
        try:
            return self.read(changes)
        finally:
            changes.read_lookups += changes.lookups - lookups
            changes.read_misses += changes.misses - misses


class Write(Command, frozen=True, array_like=True, gc=False):
    """A command that may change the state."""

    kind: ClassVar[Kind] = Kind.WRITE
    grows: ClassVar[bool] = True

    def apply(self, changes: Changes) -> Reply:
        """Make the changes and return the reply. Use nothing but `changes`, so that every replica gets the same result.

        Raises:
            CommandError: the reply is an error. The caller rolls back the command's changes.
        """
        raise InvariantBroken(f"{type(self).__name__} does not implement applying")


class ConnectionCommand(Command, frozen=True, array_like=True, gc=False):
    """An unparsed command for the node that holds the connection: its lower-case `name` and the remaining `args`."""

    kind: ClassVar[Kind] = Kind.CONNECTION

    name: str
    args: tuple[bytes, ...]


class UserChange(ConnectionCommand, frozen=True, array_like=True, gc=False):
    """ACL SETUSER or DELUSER. The node hashes its passwords, and only then makes it a write."""

    since_version: ClassVar[int] = 2


Parser = Callable[[Request], Command]

CATEGORIES: Final = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
)  # fmt: skip
"""The ACL categories, in Redis's order."""


class Trait(enum.Flag):
    """What the request path needs to know about a command, beyond Redis's flags."""

    POINT_READ = enum.auto()
    """A read that looks up the keys or fields it names, and scans nothing. It may join a run of pipelined writes."""
    RETURNS_VALUES = enum.auto()
    """A write or point read whose reply may carry stored values. Only so many such writes may be in flight."""
    EDITS_STRING = enum.auto()
    """A write that changes part of the string at its first argument, and so rewrites all of it."""
    VOLATILE = enum.auto()
    """A read whose reply also depends on the time or on randomness, so that it cannot be cached."""
    ALWAYS_ALLOWED = enum.auto()
    """No ACL rule can take it away. It gives no access of its own."""


class Signature(Struct, frozen=True, kw_only=True):
    """What a command and a subcommand both declare.

    Attributes:
        arity: the number of arguments, including the names: n for exactly n, -n for at least n.
        flags, categories, tips: as in Redis. `categories` are those of ACL rules.
        first_key, last_key, step: the positions of the keys, or 0 if there are none. A negative `last_key` counts from
            the end.
        counted_keys: the position of a `numkeys` argument that further keys follow, or 0.
        counted_step: the distance between those keys.
        key_flags: Redis's flags of the first key and, if they differ, those of the others.
        key_access: the access that it needs to its first key and to the others; None if it has no keys.
    """

    name: str
    arity: int
    summary: str
    flags: tuple[str, ...]
    categories: tuple[str, ...] = ()
    first_key: int
    last_key: int
    step: int
    counted_keys: int = 0
    counted_step: int = 1
    key_flags: tuple[str, ...]
    key_access: tuple[int, int] | None
    tips: tuple[str, ...]


class Subcommand(Signature, frozen=True, kw_only=True):
    """A subcommand of a container command such as CLIENT or CONFIG. `usage` is the syntax that HELP shows."""

    usage: str


class Spec(Signature, frozen=True, kw_only=True):
    """One entry of the command table.

    Attributes:
        group: as in Redis's documentation.
        since: the version of Redis that introduced the command; empty if Redis lacks it.
        streams_from: the position from which to search for the keyword STREAMS, which the keys follow; or 0.
        keyword_keys: the options that a key follows, each with the position from which to search for it.
        unlocated_keys: the flags of each kind of key that COMMAND INFO cannot locate.
        find_keys: replaces the positions in access control and COMMAND GETKEYS.
        differs: how the command differs from Redis, for the command reference.
        random: the command needs a random seed.
        compose: replaces `parse` for a command that wraps others. It also receives a function that draws their seeds.
        members: for such a command, returns the requests inside one of its own.
        subcommands: for a container command, the subcommands that its first argument selects.
    """

    kind: Kind
    parse: Parser
    group: str
    since: str
    streams_from: int
    keyword_keys: tuple[tuple[bytes, int], ...]
    unlocated_keys: tuple[str, ...]
    find_keys: KeyFinder | None
    traits: Trait
    differs: str
    random: bool
    compose: Callable[[Request, Callable[[], int]], Command] | None
    members: Callable[[Request], Iterable[Request]] | None
    subcommands: tuple[Subcommand, ...]
