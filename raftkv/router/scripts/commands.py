"""SCRIPT at machine version 1, where only the known scripts exist, and FUNCTION below version 7, without libraries.

At later versions these are commands of the state machine (`kv.commands.scripting` and `kv.commands.functions`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.replies import OK, Reply
from raftkv.kv.script_cache import sha1_of
from raftkv.kv.scripts.v1_scripts import is_known
from raftkv.router.connection import Connection, Handler


def _exists(connection: Connection, args: Sequence[bytes]) -> Reply:
    return [int(is_known(each.lower().decode("latin-1"))) for each in args]


def _flush(connection: Connection, args: Sequence[bytes]) -> Reply:
    return OK


def _load_script(connection: Connection, args: Sequence[bytes]) -> Reply:
    return sha1_of(args[0])


def _list_libraries(connection: Connection, args: Sequence[bytes]) -> Reply:
    return []


SCRIPTING: Final[dict[str, Handler]] = {
    "function|flush": _flush,
    "function|list": _list_libraries,
    "script|exists": _exists,
    "script|flush": _flush,
    "script|load": _load_script,
}
"""The handlers of the SCRIPT and FUNCTION subcommands."""
