"""State that a forked child must not inherit, such as a lock or the record of a thread.

Use `os.register_at_fork` only for what cannot wait until the first use, such as closing the parent's sockets.
"""

from __future__ import annotations

import mmap
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeVar

_Value = TypeVar("_Value")
_MADV_WIPEONFORK: Final = 18


def per_process(create: Callable[[], _Value]) -> Callable[[], _Value]:
    """Return a function that returns this process's own value. Racing threads may each call `create`; one value wins."""
    values: dict[int, _Value] = {}

    def own() -> _Value:
        process = os.getpid()
        if process not in values:
            values.setdefault(process, create())
            for ancestor in values.copy().keys() - {process}:  # a descendant may be given its ID
                values.pop(ancestor, None)
        return values[process]

    return own


@per_process
def process_flag() -> bytes | mmap.mmap:
    """Return a buffer whose first byte is 1 in this process and 0 in its children. It is quicker than `os.getpid`."""
    if sys.platform == "win32":
        return b"\1"
    flag = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE)
    flag[0] = 1
    os.register_at_fork(after_in_child=lambda: flag.__setitem__(0, 0))
    if sys.platform == "linux":  # a server that forks in C may not run Python's hooks
        with suppress(OSError):
            flag.madvise(_MADV_WIPEONFORK)
    return flag
