"""Transactions: the commands between MULTI and EXEC, applied as one logged command unless a watched key has changed.

* No other command runs between the commands of a transaction, on any replica.
* If a watched key has changed in any way since its revision was read, nothing is applied. A key that was created and
  deleted again has changed. So has a missing key of which that is no longer known (`kv.state.deletions`).
* A failed command does not undo the others, as in Redis. But a transaction that exceeds its budget (`kv.limits.cost_limits`)
  is rolled back completely. So is one that has no room for the reply to a write, which may hold a popped value, or that
  writes after a read whose reply was omitted, because that write may remove the value.
* Transactions do not nest.

The router keeps each connection's queued commands and watches (`router.frontend.transactions`). That state is lost
with the connection, so client libraries hold it themselves and send a transaction as a single request::

    RAFTKV.REVISIONS key [key …]                                  the revisions that WATCH would record
    RAFTKV.EXEC watches [key revision …] [count arg [arg …] …]    `watches` pairs, then each command after its length

Such a request means the same wherever and whenever it is sent, because the server never re-reads revisions on the
client's behalf. Wrapped in RAFTKV.ONCE, it has one effect and one reply however often it is retried. If any of its
commands fails to parse, nothing is applied and that error is the reply. Commands that MULTI forbids, and commands about
the connection or the node, are refused.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import ClassVar, Final

from raftkv.errors import InvariantBroken, ProtocolError
from raftkv.kv.arguments import parse_integer
from raftkv.kv.command import MAX_KEY_BYTES, Command, Kind, Read, Spec, Trait, Write
from raftkv.kv.command_codec import stop_at_unknown
from raftkv.kv.commands import families, sessions
from raftkv.kv.commands.declaration import ALL_KEYS, NO_KEYS, build_spec, node_spec, tagged_classes
from raftkv.kv.commands.families import decode_members
from raftkv.kv.commands.in_database import Database
from raftkv.kv.execute import apply_one
from raftkv.kv.key_access import KeyQuery, Keys
from raftkv.kv.replies import NO_ARRAY, Failure, Reply, fail, reply_bytes
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.versions import MACHINE_VERSION

# MULTI and EXEC

MAX_REPLY_BYTES: Final = 64 << 20
"""The approximate limit on the total size of a transaction's replies, which every node holds in memory.
A machine rule."""

REPLY_OMITTED: Final = Failure(
    "ERR",
    "the command was executed, but its reply was omitted: a transaction's replies are limited to "
    f"{MAX_REPLY_BYTES} bytes",
)

REPLIES_TOO_LARGE: Final = Failure(
    "ERR",
    f"the transaction's replies would exceed {MAX_REPLY_BYTES} bytes; it had no effect, split it into smaller ones",
)

_SKIP_READS_FACTOR: Final = 4
"""Once the replies, including omitted ones, reach this multiple of the limit, the remaining reads are skipped: an
omitted reply still takes time to compute."""

_SMALL_BYTES: Final = 64
"""A reply up to this size is never omitted."""


class Transaction(Write, frozen=True, array_like=True, gc=False, tag=170):
    """EXEC. `watches` pairs keys with their required revisions; `commands` is an encoded list of reads and writes.

    Replies with the list of their replies, `NO_ARRAY` if a watched key has changed, or an error if the budget was
    exceeded or a guard failed.
    """

    per_database: ClassVar[bool] = False

    watches: tuple[tuple[bytes, int], ...]
    commands: bytes

    def watch_failed(self, changes: Changes) -> bool:
        """Return whether a watched key has changed."""
        return any(changes.has_changed(key, revision) for key, revision in dict.fromkeys(self.watches))

    def apply(self, changes: Changes) -> Reply:
        if self.watch_failed(changes):
            return NO_ARRAY
        changes.begin_transaction()
        replies: list[Reply] = []
        size = found = 0
        has_omitted = False
        for command in self.members(changes.version):
            if has_omitted and command.kind is Kind.WRITE and changes.rules.refuses_writes_after_omitted_replies:
                changes.undo_transaction()
                return REPLIES_TOO_LARGE
            if found > _SKIP_READS_FACTOR * MAX_REPLY_BYTES and command.kind is Kind.READ and not command.guard:
                replies.append(REPLY_OMITTED)
                has_omitted = True
                continue
            reply = apply_one(command, changes)
            if changes.budget.has_refused(reply) or (command.guard and isinstance(reply, Failure)):
                changes.undo_transaction()
                return reply
            reply_size = reply_bytes(reply)
            found += reply_size
            if size + reply_size > MAX_REPLY_BYTES and reply_size > _SMALL_BYTES:
                if command.kind is Kind.WRITE and changes.rules.undoes_unanswered_writes:
                    changes.undo_transaction()
                    return REPLIES_TOO_LARGE
                reply, reply_size, has_omitted = REPLY_OMITTED, _SMALL_BYTES, True
            replies.append(reply)
            size += reply_size
        changes.end_transaction()
        return replies

    def members(self, version: int = MACHINE_VERSION) -> list[Read | Write]:
        """Decode the commands for applying in an entry of machine `version`.

        Raises:
            CommandError: they are malformed.
            UnknownFormat: see `command_codec.stop_at_unknown`.
            InvariantBroken: they are nested too deeply, which `may_enter_log` prevents.
        """
        try:
            return decode_members(self.commands, version)
        except ProtocolError:
            stop_at_unknown(
                self.commands,
                (*families.COMMANDS, *tagged_classes(globals()), *tagged_classes(vars(sessions))),
                version,
            )
            fail("the commands of this transaction cannot be read; it had no effect")
        except RecursionError as error:
            # Stack limits differ between processes, so turning this into a reply could make replicas diverge.
            raise InvariantBroken(f"the commands of a transaction are nested too deeply to be read: {error}") from error


class TransactionAcross(Transaction, frozen=True, array_like=True, gc=False, tag=406):
    """A transaction that also watches keys outside database 0: `other_watches` are (database, key, revision)."""

    since_version: ClassVar[int] = 2

    other_watches: tuple[tuple[Database, bytes, int], ...]

    def watch_failed(self, changes: Changes) -> bool:
        for database, key, revision in dict.fromkeys(self.other_watches):
            with changes.selected(database):
                if changes.has_changed(key, revision):
                    return True
        return super().watch_failed(changes)


def transaction_of(watches: Mapping[int, Iterable[tuple[bytes, int]]], commands: bytes) -> Transaction:
    """Return the transaction of the encoded `commands`. `watches` are (key, revision), by database."""
    first = tuple(watches.get(0, ()))
    others = [(database, key, revision) for database, its in watches.items() if database for key, revision in its]
    return TransactionAcross(first, commands, tuple(others)) if others else Transaction(first, commands)


class Revisions(Read, frozen=True, array_like=True, gc=False, tag=171):
    """WATCH and RAFTKV.REVISIONS: return the revision of each key."""

    keys: tuple[bytes, ...]

    def read(self, keys: Keyspace) -> Reply:
        found: dict[bytes, int] = {}
        for key in dict.fromkeys(self.keys):
            before = keys.read_bytes
            found[key] = keys.revision(key)
            keys.visit_value(keys.read_bytes - before)  # the whole value may have been read
        return [found[key] for key in self.keys]


# RAFTKV.EXEC and RAFTKV.REVISIONS

Draw = Callable[[], int]
Parse = Callable[[Sequence[bytes], Draw], tuple[Spec, Command]]

_WRAPPERS: Final = (b"RAFTKV.EXEC", b"RAFTKV.IMPORT", b"RAFTKV.ONCE", b"RAFTKV.TASK.COMPLETE")
"""The commands that contain other commands."""

_USAGE: Final = "syntax error, expected RAFTKV.EXEC numwatches [key revision ...] [numargs command [arg ...] ...]"


def _counted(arg: bytes, most: int) -> int:
    number = parse_integer(arg)
    if number is None or not 0 <= number <= most:
        fail(_USAGE)
    return number


def _watches(args: Sequence[bytes]) -> tuple[tuple[bytes, int], ...]:
    """Parse alternating keys and revisions."""
    watches: list[tuple[bytes, int]] = []
    for key, text in zip(args[::2], args[1::2], strict=True):
        revision = parse_integer(text)
        if revision is None:
            fail(_USAGE)
        if len(key) > MAX_KEY_BYTES:
            fail(f"key is longer than {MAX_KEY_BYTES} bytes")
        watches.append((key, revision))
    return tuple(watches)


def watches_end(request: Sequence[bytes]) -> int:
    """Return where the commands of a RAFTKV.EXEC request begin."""
    return 2 + 2 * max(parse_integer(request[1]) or 0, 0)


def _watched_keys(query: KeyQuery) -> list[Keys]:
    return [Keys(key, query.access) for key in query.request[2 : watches_end(query.request) : 2]]


def members_from(request: Sequence[bytes], position: int) -> Iterator[Sequence[bytes]]:
    """Yield the requests that `parse_members` would parse, as far as they can be told apart."""
    while position < len(request) and (count := parse_integer(request[position]) or 0) > 0:
        if member := request[position + 1 : position + 1 + count]:
            yield member
        position += 1 + count


def parse_members(
    args: Sequence[bytes], position: int, parse: Parse, draw: Draw, wrapper: str, usage: str
) -> list[Command]:
    """Parse the commands from `position` on, each after its length. `wrapper` and `usage` are for error messages."""
    members: list[Command] = []
    while position < len(args):
        count = parse_integer(args[position])
        if count is None or not 0 < count < len(args) - position:
            fail(usage)
        if (name := args[position + 1].upper()) in _WRAPPERS:  # check before parsing, which would recurse without bound
            fail(f"{name.decode()} is not allowed inside {wrapper}")
        spec, command = parse(args[position + 1 : position + 1 + count], draw)
        if (spec.kind is Kind.CONNECTION and spec.name != "function") or "no_multi" in spec.flags:
            fail(f"{spec.name.upper()} is not allowed inside {wrapper}")
        if command.kind is Kind.CONNECTION:  # a subcommand that the node answers, such as HELP, cannot be logged
            fail(f"{name.decode()} {args[position + 2].upper().decode()} is not allowed inside {wrapper}")
        members.append(command)
        position += 1 + count
    return members


def single_request_specs(
    parse: Parse, encode: Callable[[Sequence[Command]], bytes], database: int = 0
) -> tuple[Spec, ...]:
    """Return the table entries of these commands. The table passes in its own functions, to avoid an import cycle.

    Args:
        parse: parses a nested request, and returns its spec and command.
        encode: encodes a list of commands.
        database: the database of the watched keys.
    """

    def parse_exec(args: Sequence[bytes], draw: Draw = lambda: 0) -> Command:
        position = 2 + 2 * _counted(args[1], (len(args) - 2) // 2)
        watches = {database: _watches(args[2:position])}
        return transaction_of(watches, encode(parse_members(args, position, parse, draw, "RAFTKV.EXEC", _USAGE)))

    def exec_spec(name: str, summary: str) -> Spec:
        return build_spec(
            name,
            -2,
            "write denyoom noscript no_multi movablekeys",
            parse_exec,
            summary,
            "transactions",
            keys=NO_KEYS,
            key_flags="RO",
            unlocated_keys=("RO",),
            find_keys=_watched_keys,
            members=lambda request: members_from(request, watches_end(request)),
            categories="transaction -write",
            traits=Trait.RETURNS_VALUES,
            random=True,
            compose=parse_exec,
        )

    return (
        exec_spec("raftkv.exec", "Execute commands atomically if the watched keys still have the given revisions"),
        exec_spec("raftkv.import", "RAFTKV.EXEC for a live import, which the statistics count separately"),
        build_spec(
            "raftkv.revisions",
            -2,
            "readonly noscript no_multi fast",
            lambda args: Revisions(tuple(args[1:])),
            "Get the revisions of keys, for RAFTKV.EXEC",
            "transactions",
            keys=ALL_KEYS,
            key_flags="RO",
            categories="transaction -read",
        ),
    )


# The command table


SPECS: Final = (
    node_spec(
        "discard",
        1,
        "Discard all commands issued after MULTI",
        "noscript loading stale fast allow_busy",
        "transactions",
        since="2.0.0",
    ),
    node_spec(
        "exec",
        1,
        "Execute all commands issued after MULTI",
        "noscript loading stale skip_slowlog",
        "transactions",
        since="1.2.0",
        traits=Trait.RETURNS_VALUES,
    ),
    node_spec(
        "multi",
        1,
        "Mark the start of a transaction block",
        "noscript loading stale fast allow_busy",
        "transactions",
        since="1.2.0",
        differs="limited to the cost of 300,000 `SET`s or 150,000 other commands; `PUBLISH` and connection or server "
        "commands run after the others, and other clients may be served between them if there are more than 20; each "
        "read visits at most 1,100,000 elements; `HELLO`, `MONITOR`, "
        "subscribing and unsubscribing are refused inside it",
    ),
    node_spec(
        "unwatch",
        1,
        "Forget about all watched keys",
        "noscript loading stale fast allow_busy",
        "transactions",
        since="2.2.0",
    ),
    node_spec(
        "watch",
        -2,
        "Watch the given keys to determine execution of the MULTI/EXEC block",
        "noscript loading stale fast allow_busy",
        "transactions",
        since="2.2.0",
        keys=ALL_KEYS,
        differs="if it is refused, the next `EXEC` applies nothing and replies `EXECABORT`, or nil if other keys are "
        "watched; `UNWATCH` clears that state; a missing key also counts as changed in [a few cases](redis.md#watched-keys)",
        key_flags="RO",
    ),
)
