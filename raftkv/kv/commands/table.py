"""The table of commands, and the way from a request to a command and from commands to bytes.

The table is made of the families of commands that read and change keys (`kv.commands.families`), of transactions, and of the commands of
connections. Nothing else in the program lists commands.

What always holds: a request that parses here has the right number of arguments and no key longer than the limit; errors are Redis's
own words. Parsing looks at no state.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

import msgspec

from raftkv.errors import ProtocolError
from raftkv.kv.arguments import parse_integer, printable
from raftkv.kv.command import MAX_KEY_BYTES, Command, ConnectionCommand, Kind, Read, Spec, Subcommand, Write
from raftkv.kv.command_codec import decoders_by_version, stop_at_unknown, unknown_tag
from raftkv.kv.commands import (
    families,
    local_node_specs,
    local_specs,
    sessions,
    single_request_transactions,
    transactions,
)
from raftkv.kv.commands.families import decode_members
from raftkv.kv.commands.unsupported import ABSENT
from raftkv.kv.msgpack_depth import nested_deeper
from raftkv.kv.replies import CommandError, fail
from raftkv.kv.v1_admission import may_stall_version_1
from raftkv.kv.versions import MACHINE_VERSION

__all__ = [
    "MAX_KEY_BYTES",
    "MAX_NESTING",
    "SPECS",
    "Command",
    "CommandError",
    "ConnectionCommand",
    "Kind",
    "Read",
    "Spec",
    "Subcommand",
    "Write",
    "check_subcommand",
    "decode_applied",
    "decode_logged",
    "encode_commands",
    "find_spec",
    "find_subcommand",
    "fits",
    "keys_of",
    "may_enter_log",
    "needed_version",
    "parse_as",
    "parse_request",
    "spec_of",
    "unknown_subcommand",
    "wrong_arity",
]

SPECS: Final[dict[str, Spec]] = {
    spec.name: spec
    for spec in sorted(
        (
            *families.SPECS,
            *transactions.SPECS,
            *sessions.specs(lambda args, draw: parse_request(args, draw), lambda commands: encode_commands(commands)),
            *single_request_transactions.specs(
                lambda args, draw: _parse_member(args, draw), lambda commands: encode_commands(commands)
            ),
            *local_specs.SPECS,
            *local_node_specs.SPECS,
        ),
        key=lambda spec: spec.name,
    )
}
"""Every command by its name, in lower case and in order."""

_CLASSES: Final[tuple[type[Command], ...]] = (*families.COMMANDS, *transactions.COMMANDS, *sessions.COMMANDS)

_BY_SPELLING: Final[dict[bytes, Spec]] = {
    spelling: spec for name, spec in SPECS.items() for spelling in (name.encode(), name.upper().encode())
}

MAX_NESTING: Final = 16
"""How many levels of arrays encoded commands may have in the log. Those of today have up to five (the list, a command, a range in it, its
span, an end of that); a newer program may have more in fields that this one skips. Any stack allows many times as many."""

_SHOWN_BYTES: Final = 128
"""How much of an unknown command, and of its arguments together, its error shows."""


_encoder = msgspec.msgpack.Encoder()
_decoders = decoders_by_version(_CLASSES)


def find_spec(name: bytes) -> Spec | None:
    """What the table knows of the command that a client spells `name`."""
    return _BY_SPELLING.get(name) or _BY_SPELLING.get(name.lower())


def find_subcommand(spec: Spec, name: bytes) -> Subcommand | None:
    """What the table knows of the command of `spec` that a client spells `name`."""
    spelled = name.lower()
    return next((one for one in spec.subcommands if one.name.encode() == spelled), None)


def check_subcommand(spec: Spec, args: Sequence[bytes]) -> Subcommand:
    """What the table knows of the command of `spec` that a client asks for.

    Raises:
        CommandError: there is none, or it does not take so many arguments.
    """
    found = find_subcommand(spec, args[1])
    if found is None:
        unknown_subcommand(spec.name, args[1])
    if not fits(found.arity, len(args)):
        wrong_arity(f"{spec.name}|{found.name}")
    return found


def unknown_subcommand(name: str, given: bytes) -> NoReturn:
    """Refuse what the container `name` has no command for, in Redis's words."""
    fail(f"unknown subcommand '{printable(given[:_SHOWN_BYTES])}'. Try {name.upper()} HELP.")


def wrong_arity(name: str) -> NoReturn:
    """Refuse a number of arguments in Redis's words."""
    fail(f"wrong number of arguments for '{name}' command")


def fits(arity: int, count: int) -> bool:
    """Whether `count` arguments, names included, are what `arity` asks for."""
    return count == arity if arity > 0 else count >= -arity


def parse_request(args: Sequence[bytes], draw: Callable[[], int] = lambda: 0) -> Command:
    """The command that a client asks for.

    Args:
        args: the name of the command and its arguments; at least the name.
        draw: draws a random number of 63 bits, for a command that needs one.

    Returns:
        A `Read` or a `Write` for the state machine, or a `ConnectionCommand`; `kind` tells which.

    Raises:
        CommandError: it is no command; `failure` is what to answer, in Redis's words.
    """
    return parse_as(spec_of(args), args, draw)


def _parse_member(args: Sequence[bytes], draw: Callable[[], int]) -> tuple[Spec, Command]:
    spec = spec_of(args)
    return spec, parse_as(spec, args, draw)


def spec_of(args: Sequence[bytes]) -> Spec:
    """What the table knows of the command that a client asks for.

    Raises:
        CommandError: there is no such command, or it does not take so many arguments; so it is with what is in a container.
    """
    spec = _BY_SPELLING.get(args[0]) or _BY_SPELLING.get(args[0].lower())
    if spec is None:
        _refuse_unknown(args)
    arity = spec.arity
    if len(args) != arity:
        if arity > 0 or len(args) < -arity:
            wrong_arity(spec.name)
        if spec.subcommands and len(args) > 1:
            check_subcommand(spec, args)
    return spec


def parse_as(spec: Spec, args: Sequence[bytes], draw: Callable[[], int] = lambda: 0) -> Command:
    """The command that a client asks for, which is `spec`; `draw` as in `parse_request`.

    Where no argument is longer than a key may be and `spec` is not `random`, this is `spec.parse`: `router/fast_path.py` relies on that.

    Raises:
        CommandError: there is something wrong with its arguments.
    """
    first = spec.first_key
    if first or spec.counted_keys:
        if first == spec.last_key and not spec.counted_keys:
            if len(args[first]) > MAX_KEY_BYTES:
                _refuse_key()
        elif max(map(len, keys_of(spec, args)), default=0) > MAX_KEY_BYTES:
            _refuse_key()
    if not spec.random:
        return spec.parse(args)
    return spec.parse(args).with_random(draw()) if spec.compose is None else spec.compose(args, draw)


def keys_of(spec: Spec | Subcommand, args: Sequence[bytes]) -> Sequence[bytes]:
    """The arguments of a request that are keys. None are when their number is wrong."""
    found: Sequence[bytes] = ()
    if spec.first_key:
        last = spec.last_key if spec.last_key >= 0 else len(args) + spec.last_key
        found = args[spec.first_key : last + 1 : spec.step]
    if not spec.counted_keys:
        return found
    number = parse_integer(args[spec.counted_keys])
    rest = args[spec.counted_keys + 1 :]
    return [*found, *rest[:number]] if number is not None and 0 < number <= len(rest) else ()


def encode_commands(commands: Sequence[Command]) -> bytes:
    """The bytes of reads or writes, for the log. Reads are in it as parts of transactions."""
    return _encoder.encode(commands)


def decode_logged(data: bytes) -> list[Read | Write]:
    """The reads or writes in `data`, which is in the log.

    Raises:
        ProtocolError: there is something else in `data`.
        RecursionError: `data` is nested deeper than the stack allows. How deep that is differs between processes, so a replica must
            not make a reply of it; `may_enter_log` keeps it out of the log.
    """
    try:
        return _decoders[MACHINE_VERSION].decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ProtocolError(f"encoded commands cannot be read: {error}") from error


def decode_applied(data: bytes, version: int) -> list[Read | Write] | None:
    """The commands in `data` as an entry of the machine `version` applies them; None if they are malformed.

    Raises:
        UnknownFormat: see `command_codec.stop_at_unknown`.
        RecursionError: as `decode_logged`.
    """
    try:
        return _decoders[version].decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError):
        stop_at_unknown(data, _CLASSES, version)
        return None


def needed_version(command: Command) -> int:
    """The lowest machine version that accepts `command` and every command inside it."""
    if type(command) is transactions.Transaction:
        inner = decode_members(command.commands)
    elif type(command) is sessions.Once and command.command:
        inner = decode_logged(command.command)
    else:
        return max(command.since_version, 2) if may_stall_version_1(command) else command.since_version
    return max(map(needed_version, inner), default=command.since_version)


def may_enter_log(data: bytes) -> bool:
    """Whether commands that another node has encoded are nested as shallowly as every replica can read, and so is what they hold as bytes;
    and whether they are free of unknown tags, at which replicas would stop.

    Whatever else is wrong with `data`, all replicas find it alike. What this program would have written itself is known to be shallow,
    and that is told fastest by writing it again.
    """
    try:
        commands = decode_logged(data)
        shallow = _encoder.encode(commands) == data
    except (ProtocolError, RecursionError):
        return not nested_deeper(data, MAX_NESTING) and unknown_tag(data, _CLASSES) is None
    if not shallow and nested_deeper(data, MAX_NESTING):
        return False
    return all(_may_hold(command) for command in commands)


def _may_hold(command: Command) -> bool:
    """The same for what a transaction or a command of a session holds."""
    match command:
        case transactions.Transaction(commands=data):
            return _may_be_transaction(data)
        case sessions.Once(command=data):
            if nested_deeper(data, MAX_NESTING):
                return False
            try:
                held = decode_logged(data) if data else []
            except ProtocolError:
                return unknown_tag(data, _CLASSES) is None  # any other fault every replica finds alike
            return all(
                _may_be_transaction(each.commands) for each in held if isinstance(each, transactions.Transaction)
            )
    return True


def _may_be_transaction(data: bytes) -> bool:
    """The same for what a transaction is made of, which has to be readable besides."""
    try:
        return _encoder.encode(decode_members(data)) == data or not nested_deeper(data, MAX_NESTING)
    except (ProtocolError, RecursionError):
        return False


def _refuse_key() -> NoReturn:
    fail(f"key is longer than {MAX_KEY_BYTES} bytes")


def _refuse_unknown(args: Sequence[bytes]) -> NoReturn:
    advice = ABSENT.get(args[0][:_SHOWN_BYTES].decode("latin-1").lower())
    if advice is not None:
        fail(f"unknown command '{printable(args[0])}': {advice}")
    shown = ""
    for arg in args[1:]:
        if len(shown) >= _SHOWN_BYTES:
            break
        shown += f"'{printable(arg[: _SHOWN_BYTES - len(shown)])}' "
    fail(f"unknown command '{printable(args[0][:_SHOWN_BYTES])}', with args beginning with: {shown}")
