"""SCRIPT and FUNCTION. Only a few built-in scripts can run (`kv.commands.scripting`), so nothing is ever stored."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NoReturn

from raftkv.kv.arguments import printable
from raftkv.kv.commands.scripting import SUPPORTED_SCRIPTS_HINT, is_known, sha1_of
from raftkv.kv.replies import OK, Reply, fail
from raftkv.router.connection import Connection, Handler


def _exists(connection: Connection, args: Sequence[bytes]) -> Reply:
    return [int(is_known(each.lower().decode("latin-1"))) for each in args]


def _flush_scripts(connection: Connection, args: Sequence[bytes]) -> Reply:
    if args and (len(args) > 1 or not _is_mode(args[0])):
        fail("SCRIPT FLUSH only support SYNC|ASYNC option")
    return OK


def _load_script(connection: Connection, args: Sequence[bytes]) -> Reply:
    script = sha1_of(args[0])
    return script.encode() if is_known(script) else fail(f"this script cannot be run: {SUPPORTED_SCRIPTS_HINT}")


def _kill(connection: Connection, args: Sequence[bytes]) -> Reply:
    return fail("No scripts in execution right now.", "NOTBUSY")


def _delete_library(connection: Connection, args: Sequence[bytes]) -> Reply:
    return fail("Library not found")


def _flush_functions(connection: Connection, args: Sequence[bytes]) -> Reply:
    if len(args) > 1:
        shown = connection.command.partition(b"|")[2]
        fail(f"unknown subcommand or wrong number of arguments for '{printable(shown[:128])}'. Try FUNCTION HELP.")
    if args and not _is_mode(args[0]):
        fail("FUNCTION FLUSH only supports SYNC|ASYNC option")
    return OK


def _list_libraries(connection: Connection, args: Sequence[bytes]) -> Reply:
    seen: set[bytes] = set()
    rest = list(args)
    while rest:
        option = rest.pop(0)
        name = option.lower()
        if name not in (b"libraryname", b"withcode") or name in seen:
            fail(f"Unknown argument {printable(option)}")
        seen.add(name)
        if name == b"libraryname":
            if not rest:
                fail("library name argument was not given")
            rest.pop(0)
    return []


def _load_library(connection: Connection, args: Sequence[bytes]) -> NoReturn:
    fail(f"functions are not supported: {SUPPORTED_SCRIPTS_HINT}")


def _is_mode(option: bytes) -> bool:
    return option.lower() in (b"sync", b"async")


SCRIPTING: Final[dict[str, Handler]] = {
    "function|delete": _delete_library,
    "function|flush": _flush_functions,
    "function|kill": _kill,
    "function|list": _list_libraries,
    "function|load": _load_library,
    "script|exists": _exists,
    "script|flush": _flush_scripts,
    "script|kill": _kill,
    "script|load": _load_script,
}
"""The handlers of the SCRIPT and FUNCTION subcommands."""
