"""State that a forked child must not inherit, such as a lock or the record of a thread.

Use `os.register_at_fork` only for what cannot wait until the first use, such as closing the parent's sockets.
"""

import mmap
import os
import sys
from collections.abc import Callable
from typing import Final

_MADV_WIPEONFORK: Final = 18
_INVALID_ADVICE: Final = -1


def per_process[Value](create: Callable[[], Value]) -> Callable[[], Value]:
    """Return a function that returns this process's own value. Racing threads may each call `create`; one value wins."""
    values: dict[int, Value] = {}

    def own() -> Value:
        process = os.getpid()
        if process not in values:
            values.setdefault(process, create())
            for ancestor in values.copy().keys() - {process}:  # a descendant may be given its ID
                values.pop(ancestor, None)
        return values[process]

    return own


@per_process
def process_flag() -> bytes | mmap.mmap:
    """Return a buffer whose first byte is 0 in every child of this process. It is quicker than `os.getpid`.

    Here it is 1 only if the kernel will clear it, because a server that forks in C may not run Python's hooks.
    """
    if sys.platform == "win32":
        return b"\1"
    flag = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE)
    # An emulator that ignores all advice accepts an invalid one too.
    if sys.platform == "linux" and _advise(flag, _MADV_WIPEONFORK) and not _advise(flag, _INVALID_ADVICE):
        flag[0] = 1
        os.register_at_fork(after_in_child=lambda: flag.__setitem__(0, 0))
    return flag


def _advise(memory: mmap.mmap, advice: int) -> bool:
    try:
        memory.madvise(advice)
    except OSError:
        return False
    return True
