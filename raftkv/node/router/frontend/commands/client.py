"""CLIENT and its subcommands, for the connections of this node.

Fields that describe buffers which this server does not have are reported as 0.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.arguments import SYNTAX_ERROR, integer, parse_integer, printable
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.table import find_spec, find_subcommand
from raftkv.kv.replies import OK, Reply, Verbatim, fail
from raftkv.node.router.connection import MAX_NAME_BYTES, Connection, Handler
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.tracking.commands import TrackingCommands

_NAME: Final = re.compile(rb"[!-~]*")
_SETUP_SUBCOMMANDS: Final = frozenset((b"getname", b"id", b"setinfo", b"setname"))
_MAX_SETUP_CHANNELS: Final = 10
_TYPES: Final = (b"normal", b"master", b"replica", b"slave", b"pubsub")


def set_name(connection: Connection, name: bytes) -> None:
    """Set the connection's name.

    Raises:
        CommandError: the name is invalid.
    """
    if not _NAME.fullmatch(name):
        fail("Client names cannot contain spaces, newlines or special characters.")
    if len(name) > MAX_NAME_BYTES:
        fail(f"the name has {len(name)} bytes; the limit is {MAX_NAME_BYTES}")
    connection.name = name


class ClientCommands:
    """The handlers of the CLIENT subcommands."""

    def __init__(self, context: CommandContext) -> None:
        self._connections = context.connections
        self._sockets = context.sockets
        self._disconnect = context.disconnect
        self._unblock = context.unblock
        self._delayed = context.delayed
        self._is_parked = context.is_parked
        self._pubsub = context.pubsub
        self._monitors = context.monitors
        self._tracking = TrackingCommands(context.tracking, context.connections)
        self._access = context.users.access
        context.users.access.audit.describe = self._line
        self.handlers: dict[str, Handler] = {
            **self._tracking.handlers,
            "client|getname": lambda connection, args: connection.name or None,
            "client|id": lambda connection, args: connection.id,
            "client|info": lambda connection, args: Verbatim(self._line(connection)),
            "client|kill": self._kill,
            "client|list": self._list,
            "client|no-evict": self._on_or_off,
            "client|no-touch": self._on_or_off,
            "client|reply": self._reply,
            "client|setinfo": self._set_library,
            "client|setname": self._set_name,
            "client|unblock": self._unblock_client,
        }

    # The caller's own connection.

    def _set_name(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        set_name(connection, args[0])
        return OK

    def _set_library(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Execute CLIENT SETINFO, from Redis 7.2. Client libraries send it on every connection."""
        shown = args[0].decode("utf-8", "surrogateescape")
        attribute = args[0].lower()
        if attribute not in (b"lib-name", b"lib-ver"):
            fail(f"Unrecognized option '{shown}'")
        if attribute == b"lib-name":
            connection.announce_library(args[1])
        if not _NAME.fullmatch(args[1]):
            fail(f"{shown} cannot contain spaces, newlines or special characters.")
        if len(args[1]) > MAX_NAME_BYTES:
            fail(f"{shown} has {len(args[1])} bytes; the limit is {MAX_NAME_BYTES}")
        if attribute == b"lib-name":
            connection.library = args[1]
        else:
            connection.library_version = args[1]
        return OK

    def _on_or_off(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Accept NO-EVICT and NO-TOUCH, which already hold for every connection."""
        if args[0].lower() not in (b"on", b"off"):
            fail(SYNTAX_ERROR)
        return OK

    def _reply(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Execute CLIENT REPLY. The new mode also applies to this command's own reply."""
        match args[0].lower():
            case b"on":
                connection.muted = 0
            case b"off":
                connection.muted = -1  # all replies
            case b"skip":
                connection.muted = connection.muted if connection.muted < 0 else 2  # this reply and the next
            case _:
                fail(SYNTAX_ERROR)
        return OK

    # All connections.

    def _list(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        found: Iterator[Connection] = iter(self._connections.values())
        if len(args) == 2 and args[0].lower() == b"type":
            kind = _type(args[1])
            found = iter([one for one in found if _type_of(one) == kind])
        elif len(args) > 1 and args[0].lower() == b"id":
            numbers = [parse_integer(arg) for arg in args[1:]]
            if None in numbers:
                fail("Invalid client ID")
            found = iter(
                [self._connections[number] for number in numbers if number is not None and number in self._connections]
            )
        elif args:
            fail(SYNTAX_ERROR)
        return Verbatim(b"".join(map(self._line, found)))

    def _kill(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        if len(args) == 1:
            if not self._kill_all(
                connection, [one for one in self._connections.values() if one.address.encode() == args[0]]
            ):
                fail("No such client")
            return OK
        skip_me = True
        filters: dict[bytes, Callable[[Connection], bool]] = {}  # the last of each kind wins, as in Redis
        for position in range(0, len(args), 2):
            if position + 1 == len(args):
                fail(SYNTAX_ERROR)
            name, value = args[position].lower(), args[position + 1]
            if name == b"skipme":
                skip_me = _yes(value)
            else:
                filters[name] = self._filter(name, value)
        found = [one for one in self._connections.values() if all(accepts(one) for accepts in filters.values())]
        return self._kill_all(connection, [one for one in found if not (skip_me and one is connection)])

    def _kill_all(self, own: Connection, found: Sequence[Connection]) -> int:
        for connection in found:
            if connection is own:
                own.closing = True
            else:
                self._disconnect(connection)
        return len(found)

    def _unblock_client(self, connection: Connection, args: Sequence[bytes]) -> Reply:
        """Execute CLIENT UNBLOCK."""
        if len(args) > 2:
            shown = printable(connection.command.partition(b"|")[2])
            fail(f"unknown subcommand or wrong number of arguments for '{shown}'. Try CLIENT HELP.")
        reason = args[1].lower() if len(args) == 2 else b"timeout"
        if reason not in (b"timeout", b"error"):
            fail("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
        return int(self._unblock(integer(args[0]), reason == b"error"))

    def _filter(self, name: bytes, value: bytes) -> Callable[[Connection], bool]:
        match name:
            case b"id":
                number = parse_integer(value)
                if number is None or number < 1:
                    fail("client-id should be greater than 0")
                return lambda one: one.id == number
            case b"type":
                kind = _type(value)
                return lambda one: _type_of(one) == kind
            case b"addr":
                return lambda one: one.address.encode() == value
            case b"laddr":
                return lambda one: self._sockets(one.id).local_address.encode() == value
            case b"maxage":
                seconds = parse_integer(value)
                if seconds is None:
                    fail("maxage is not an integer or out of range")
                if seconds < 1:
                    fail("maxage should be greater than 0")
                return lambda one: self._sockets(one.id).age_seconds >= seconds
            case b"user":
                if self._access.user(value) is None:
                    fail(f"No such user '{printable(value)}'")
                return lambda one: (DEFAULT if one.user is None else one.user) == value
            case _:
                return fail(SYNTAX_ERROR)

    def _line(self, connection: Connection) -> bytes:
        """Return a connection's line for CLIENT LIST. It is one format string, for speed with thousands of clients."""
        socket = self._sockets(connection.id)
        request_bytes = connection.in_flight_bytes
        unparsed, unsent = socket.input_bytes, socket.unsent_bytes
        transaction = connection.transaction
        blocked = self._delayed.holds(connection.id) or self._is_parked(connection)
        flags = "O" * self._monitors.watches(connection) + "P" * connection.subscribed + "x" * (transaction.queued >= 0)
        flags += "b" * blocked + self._tracking.flags_of(connection)
        flags += "c" * connection.closing + "U" * connection.is_at_socket + "r" * connection.readonly
        channels, patterns, shards = self._pubsub.counts(connection)
        user = (connection.user or DEFAULT).decode("utf-8", "backslashreplace")
        memory = unparsed + request_bytes + transaction.size + unsent
        return (
            f"id={connection.id} addr={connection.address} laddr={socket.local_address} fd={socket.descriptor} "
            f"name={connection.name.decode('ascii')} age={socket.age_seconds} idle={socket.idle_seconds} "
            f"flags={flags or 'N'} "
            f"db={connection.database} sub={channels} psub={patterns} ssub={shards} multi={transaction.queued} "
            f"qbuf={unparsed} qbuf-free=0 argv-mem={request_bytes} "
            f"multi-mem={transaction.held_bytes} rbs=0 rbp=0 obl=0 "
            f"oll={1 if unsent else 0} omem={unsent} tot-mem={memory} events={'rw' if unsent else 'r'} "
            f"cmd={_known_name(connection.command)} user={user} redir={self._tracking.redirect_of(connection)} "
            f"resp={connection.protocol} lib-name={connection.library.decode('ascii')} "
            f"lib-ver={connection.library_version.decode('ascii')}\n"
        ).encode()


def _known_name(command: bytes) -> str:
    """Return the canonical name of a command as a client spelled it, or NULL if it is unknown."""
    name, bar, inside = command.partition(b"|")
    spec = find_spec(name)
    if spec is None or not bar:
        return "NULL" if spec is None else spec.name
    found = find_subcommand(spec, inside)
    return "NULL" if found is None else f"{spec.name}|{found.name}"


def _yes(value: bytes) -> bool:
    if value.lower() not in (b"yes", b"no"):
        fail(SYNTAX_ERROR)
    return value.lower() == b"yes"


def _type_of(connection: Connection) -> bytes:
    return b"pubsub" if connection.subscribed else b"normal"


def _type(value: bytes) -> bytes:
    if value.lower() not in _TYPES:
        fail(f"Unknown client type '{printable(value)}'")
    return value.lower()


def changes_replies(command: ConnectionCommand) -> bool:
    """Return whether `command` changes how later replies are encoded, or suppresses them."""
    return command.name in ("hello", "reset") or (command.name == "client" and command.args[0].lower() == b"reply")


def is_caching(command: ConnectionCommand) -> bool:
    """Return whether `command` is CLIENT CACHING."""
    return command.name == "client" and command.args[0].lower() == b"caching"


def is_connection_setup(command: ConnectionCommand) -> bool:
    """Return whether `command` is a cheap command that clients send once after connecting."""
    if command.name in ("subscribe", "ssubscribe"):
        return len(command.args) <= _MAX_SETUP_CHANNELS
    return command.name == "client" and command.args[0].lower() in _SETUP_SUBCOMMANDS
