"""Lets a router without threads run scripts: in one Lua process that all tests share, and at once."""

from functools import cache

from raftkv.lua.process import LuaProcess


@cache
def shared_process():
    """Return the Lua process. Its limits are too high to matter, and it ends with the test process."""
    return LuaProcess("n1", 60_000, 256 << 20)


def run_scripts_inline(router):
    """Make `router` do each dry run within the flush that starts it."""
    router.run_scripts_in(shared_process(), lambda work, done: done(work()))
