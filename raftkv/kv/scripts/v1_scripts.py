"""Scripts in a cluster at machine version 1, which cannot run Lua.

A script is recognized by its SHA1 and replaced with a native command: see `kv.commands.lock_scripts` for redis-py's
locks and `kv.commands.known_scripts` for popular libraries. From version 2 on, those commands are only replayed.
"""

from __future__ import annotations

from raftkv.kv.command import Command, ConnectionCommand
from raftkv.kv.commands import known_scripts, lock_scripts
from raftkv.kv.commands.scripting import NO_SCRIPT, Eval, FlushScripts, Mode, ScriptsExist
from raftkv.kv.replies import CommandError
from raftkv.kv.scripts.requests import rewrite_scripts


def is_known(script: str) -> bool:
    """Return whether the script with this SHA1 has a native form."""
    return script in lock_scripts.SCRIPTS or script in known_scripts.PROGRAMS


def for_version_1(command: Command) -> Command:
    """Return what a version 1 cluster executes for `command`. It is unchanged if there is no such form.

    Raises:
        CommandError: the request is invalid at version 1.
    """
    if isinstance(command, ScriptsExist):
        return ConnectionCommand("script", (b"exists", *command.shas))
    if isinstance(command, FlushScripts):
        return ConnectionCommand("script", (b"flush",))
    return rewrite_scripts(command, native_form)


def native_form(script: Eval) -> Command:
    """Return the command that does what `script` does, or `script` itself if it needs Lua.

    Raises:
        CommandError: the SHA1 is unknown, or the native form does not support the arguments.
    """
    if type(script) is not Eval:
        return script
    name = script.sha.decode("latin-1")
    if not is_known(name):
        if script.source is None:
            raise CommandError(NO_SCRIPT)
        return script
    if script.mode is Mode.LOAD:
        return ConnectionCommand("script", (b"load", script.source or b""))
    if script.mode is Mode.READ_ONLY or script.database:
        return script
    of_lock = lock_scripts.SCRIPTS.get(name)
    if of_lock is not None:
        return of_lock(name, script.keys, script.arguments)
    return known_scripts.PROGRAMS[name].command(name, script.keys, script.arguments)
