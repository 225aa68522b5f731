"""How the C library hands out memory in a process that does nothing but run a node. A program that embeds one keeps its own ways.

Only glibc's are changed; elsewhere nothing here has any effect. See mallopt(3).
"""

from __future__ import annotations

import contextlib
import os
import sys
from typing import Final

_LARGEST_BLOCK_BYTES: Final = 8 << 20
_M_ARENA_MAX: Final = -8  # from <malloc.h>


def tune_allocator() -> None:
    """To be called before the process has a second thread."""
    _share_one_arena()
    _keep_freed_memory()


def _share_one_arena() -> None:
    """Have what one thread has freed used by the others. With an arena each, every thread that a long value passes through keeps room for
    several, and a node takes twice the memory. They hardly wait for each other: most take turns at the interpreter anyway."""
    if (
        sys.platform != "linux"
        or "MALLOC_ARENA_MAX" in os.environ
        or "glibc.malloc.arena_max" in os.environ.get("GLIBC_TUNABLES", "")
    ):
        return
    with contextlib.suppress(ImportError, OSError, AttributeError):  # a Python without ctypes, or another C library
        import ctypes

        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def _keep_freed_memory() -> None:
    """Have the memory of one long value used for the next, rather than given to the system and faulted in again, page by page.

    glibc keeps twice as much as the largest block that was ever freed (M_MMAP_THRESHOLD). This one is never touched.
    """
    bytes(_LARGEST_BLOCK_BYTES)
