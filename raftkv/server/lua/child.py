"""The main program of the Lua child process: ``python -I -S child.py LUPA_PARENT MEMORY_BYTES REDIS_VERSION NODE_PID``.

It imports nothing from raftkv or from the program that embeds the node. Python only creates the Lua state. `main.lua`
then talks to the node over standard input and output, so no Python object ever enters Lua.
"""

import importlib
import os
import sys
import threading
import time

_POLL_SECONDS = 0.25
_LOADER = b"""
local sources, given = {}, { select(3, ...) }
for index = 1, #given, 2 do
    sources[given[index]] = given[index + 1]
end
assert(loadstring(sources["main.lua"], "@main.lua"))(sources, ...)
"""
"""Takes the result of `confine`, the Redis version to report, and then the name and the text of each Lua file."""


def _exit_with(node: int) -> None:
    """Exit once the node is gone. A busy script never reads its input, so it would not notice the end of that."""
    while os.getppid() == node:
        time.sleep(_POLL_SECONDS)
    os._exit(1)


def _lua_files(directory: str) -> list[bytes]:
    """Return the name and the text of each Lua file, which the confined process could not open."""
    found = []
    for name in os.listdir(directory):
        if name.endswith(".lua"):
            with open(os.path.join(directory, name), "rb") as file:
                found += [name.encode(), file.read()]
    return found


def main(lupa_parent: str, memory_bytes: str, redis_version: str, node: str) -> None:
    """Run scripts until the node closes the connection."""
    threading.Thread(target=_exit_with, args=(int(node),), daemon=True).start()
    directory = os.path.dirname(__file__)
    sys.path += [lupa_parent, directory]
    from lupa import lua51

    importlib.import_module("string_hash").hash_whole_strings(lua51.__file__)
    lua = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False, max_memory=int(memory_bytes))
    files = _lua_files(directory)
    lua.globals()[b"MEMORY_KIB"] = int(memory_bytes) >> 10
    problem = importlib.import_module("confinement").confine(int(memory_bytes))
    try:
        lua.execute(_LOADER, problem.encode(), redis_version.encode(), *files)
    finally:
        os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
