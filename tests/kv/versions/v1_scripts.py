"""The commands that machine version 1 logged in place of known Lua scripts. They let a harness do without Lua."""

from raftkv.kv.commands.scripting import NO_SCRIPT
from raftkv.kv.commands.v1 import known_scripts, lock_scripts
from raftkv.kv.replies import CommandError
from raftkv.kv.scripts.requests import rewrite_scripts


def for_version_1(command):
    """Return `command` with each known script replaced by its native form."""
    return rewrite_scripts(command, _native_form)


def _native_form(script):
    name, keys = script.sha.decode("latin-1"), script.keys
    token, ttl, replaces, *_ = (*script.arguments, None, None, None)
    if name in known_scripts.PROGRAMS:
        return known_scripts.RunScript(name, tuple(keys), tuple(script.arguments))
    if name == lock_scripts.RELEASE:
        return lock_scripts.ReleaseLock(keys[0], token)
    if name in (lock_scripts.EXTEND, lock_scripts.DELETING_EXTEND):
        return lock_scripts.ExtendLock(keys[0], token, ttl, replaces != b"0", name == lock_scripts.DELETING_EXTEND)
    if name in (lock_scripts.REACQUIRE, lock_scripts.DELETING_REACQUIRE):
        return lock_scripts.ReacquireLock(keys[0], token, ttl, name == lock_scripts.DELETING_REACQUIRE)
    if script.source is None:
        raise CommandError(NO_SCRIPT)
    return script
