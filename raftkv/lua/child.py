"""The main program of the Lua child process: ``python -I -S child.py LUPA_PARENT MEMORY_BYTES NODE_PID``.

It imports nothing from raftkv or from the program that embeds the node. Python only creates the Lua state. `main.lua`
then talks to the node over standard input and output, so no Python object ever enters Lua.
"""

from __future__ import annotations

import os
import resource
import sys
import threading
import time

_POLL_SECONDS = 0.25


def _exit_with(node: int) -> None:
    """Exit once the node is gone. A busy script never reads its input, so it would not notice the end of that."""
    while os.getppid() == node:
        time.sleep(_POLL_SECONDS)
    os._exit(1)


def main(lupa_parent: str, memory_bytes: str, node: str) -> None:
    """Run scripts until the node closes the connection."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # a script that crashes Lua must not fill the disk
    threading.Thread(target=_exit_with, args=(int(node),), daemon=True).start()
    sys.path.append(lupa_parent)
    from lupa.lua51 import LuaRuntime

    lua = LuaRuntime(encoding=None, register_eval=False, register_builtins=False, max_memory=int(memory_bytes))
    directory = __file__.removesuffix("child.py").encode(sys.getfilesystemencoding(), "surrogateescape")
    try:
        lua.execute(b"local directory = ...; assert(loadfile(directory .. 'main.lua'))(directory)", directory)
    finally:
        os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
