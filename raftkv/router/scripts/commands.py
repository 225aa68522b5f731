"""FUNCTION, which stores nothing, and SCRIPT at machine version 1, where only the known scripts exist.

From version 2 on, SCRIPT LOAD, EXISTS and FLUSH are commands of the state machine (`kv.commands.scripting`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NoReturn

from raftkv.kv.arguments import printable
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.script_cache import sha1_of
from raftkv.kv.scripts.v1_scripts import is_known
from raftkv.router.connection import Connection, Handler
from raftkv.router.scripts.kill import NOT_BUSY


def _exists(connection: Connection, args: Sequence[bytes]) -> Reply:
    return [int(is_known(each.lower().decode("latin-1"))) for each in args]


def _flush_scripts(connection: Connection, args: Sequence[bytes]) -> Reply:
    return OK


def _load_script(connection: Connection, args: Sequence[bytes]) -> Reply:
    return sha1_of(args[0])


def _kill(connection: Connection, args: Sequence[bytes]) -> Reply:
    return NOT_BUSY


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
    fail("functions are not supported; run the code as a script with EVAL")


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
    "script|load": _load_script,
}
"""The handlers of the SCRIPT and FUNCTION subcommands."""
