"""Lets a router without threads run scripts: in one Lua process that all tests share, and at once."""

from functools import cache

from raftkv.server.lua.process import LuaProcess


@cache
def shared_process():
    """Return the Lua process. Its limits are too high to matter, and it ends with the test process."""
    return LuaProcess("n1", 60_000, 256 << 20)


def run_scripts_inline(router, interpreter=None):
    """Make `router` do each dry run within the flush that starts it."""
    router.run_scripts_in(interpreter or shared_process(), lambda work, done: done(work()))


class TimedLua:
    """The real interpreter, but each script takes `script_ms` on the harness's clock."""

    def __init__(self, harness, script_ms):
        self._harness = harness
        self._script_ms = script_ms

    def __getattr__(self, name):
        return getattr(shared_process(), name)

    def monotonic_ms(self):
        return self._harness.now_ms

    def run(self, *arguments):
        self._harness.now_ms += self._script_ms
        return shared_process().run(*arguments)
