"""COMMAND and every HELP subcommand, in Redis's format.

Everything is derived from the command table (`kv.commands.table`). It does not describe single arguments, so
COMMAND DOCS omits `arguments`. Its `complexity` follows from the flag `fast`. A subcommand has the `since` of its
container, and a command that Redis lacks has the version that INFO reports.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.kv.algorithms.cursor import check_pattern
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.command import Spec, Subcommand
from raftkv.kv.commands.table import SPECS, find_subcommand
from raftkv.kv.replies import Reply, Simple, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.frontend.commands.emulation import REDIS_VERSION
from raftkv.node.router.frontend.commands.key_specs import key_specs, keys_with_flags

_FAST: Final = b"O(1) or O(log(N)) for each element that is named or returned"
_SLOW: Final = b"May grow with the size of the arguments and of the data"


def _command(connection: Connection, args: Sequence[bytes]) -> Reply:
    return [describe(spec) for spec in SPECS.values()]


def _count(connection: Connection, args: Sequence[bytes]) -> Reply:
    return len(SPECS)


def _command_info(connection: Connection, names: Sequence[bytes]) -> Reply:
    if not names:
        return _command(connection, names)
    return [None if found is None else describe(*found) for found in map(_find, names)]


def _find(name: bytes) -> tuple[Spec, Subcommand | None] | None:
    """Look up a command by name, or a subcommand by `command|subcommand`."""
    first, bar, second = name.partition(b"|")
    spec = SPECS.get(first.lower().decode("latin-1"))
    if spec is None or not bar:
        return None if spec is None else (spec, None)
    found = find_subcommand(spec, second)
    return None if found is None else (spec, found)


def _full_name(spec: Spec, one: Subcommand | None) -> bytes:
    return (spec.name if one is None else f"{spec.name}|{one.name}").encode()


def describe(spec: Spec, one: Subcommand | None = None) -> Reply:
    """Return the COMMAND INFO entry of a command or subcommand."""
    shown = one or spec
    return [
        _full_name(spec, one),
        shown.arity,
        [Simple(flag) for flag in shown.flags],
        shown.first_key,
        shown.last_key,
        shown.step,
        [Simple(f"@{category}") for category in _categories(shown)],
        [tip.encode() for tip in shown.tips],
        key_specs(spec, shown),
        [describe(spec, each) for each in spec.subcommands] if one is None else [],
    ]


def _categories(shown: Spec | Subcommand) -> tuple[str, ...]:
    """Return the ACL categories. A container usually has none, and Redis reports it as slow."""
    return shown.categories or ("slow",)


def _docs(connection: Connection, names: Sequence[bytes]) -> Reply:
    found = list(map(_find, names)) if names else [(spec, None) for spec in SPECS.values()]
    return {_full_name(*each): _doc(*each) for each in found if each is not None}


def _doc(spec: Spec, one: Subcommand | None) -> Reply:
    """Describe a command. Jedis reads the first four fields by position."""
    shown = one or spec
    doc: dict[Reply, Reply] = {
        b"summary": shown.summary.encode(),
        b"since": (spec.since or REDIS_VERSION).encode(),
        b"group": spec.group.encode(),
        b"complexity": _FAST if "fast" in shown.flags else _SLOW,
    }
    if one is None and spec.subcommands:
        doc[b"subcommands"] = {_full_name(spec, each): _doc(spec, each) for each in spec.subcommands}
    return doc


def _keys(connection: Connection, request: Sequence[bytes]) -> Reply:
    return [key for key, _ in _known_keys(request)]


def _keys_and_flags(connection: Connection, request: Sequence[bytes]) -> Reply:
    return [[key, flags] for key, flags in _known_keys(request)]


def _known_keys(request: Sequence[bytes]) -> list[tuple[bytes, Reply]]:
    if _find(request[0]) is None:
        fail("Invalid command specified")
    return keys_with_flags(request)


def _everything() -> Iterator[tuple[Spec, Subcommand | None]]:
    for spec in SPECS.values():
        yield spec, None
        for one in spec.subcommands:
            yield spec, one


def _list(connection: Connection, args: Sequence[bytes]) -> Reply:
    if not args:
        return [_full_name(*each) for each in _everything()]
    if len(args) != 3 or args[0].lower() != b"filterby":
        fail("syntax error")
    match args[1].lower():
        case b"pattern":
            check_pattern(args[2])
            pattern = Pattern(args[2].lower())
            return [name for name in (_full_name(*each) for each in _everything()) if pattern.matches(name)]
        case b"aclcat":
            wanted = args[2].decode("utf-8", "replace").lower()
            return [_full_name(spec, one) for spec, one in _everything() if wanted in _categories(one or spec)]
        case b"module":
            return []
        case _:
            return fail("syntax error")


CATALOGUE: Final[dict[str, Handler]] = {
    "command": _command,
    "command|count": _count,
    "command|docs": _docs,
    "command|getkeys": _keys,
    "command|getkeysandflags": _keys_and_flags,
    "command|info": _command_info,
    "command|list": _list,
}
"""The handlers of COMMAND and its subcommands."""
