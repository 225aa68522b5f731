"""Tunes glibc's allocator in a dedicated node process; see mallopt(3). It has no effect with other C libraries.

A program that embeds a node keeps its own allocator settings.
"""

import contextlib
import os
import sys
from typing import Final

_LARGEST_BLOCK_BYTES: Final = 8 << 20
_M_ARENA_MAX: Final = -8  # from <malloc.h>


def tune_allocator() -> None:
    """Tune the allocator. Call this before the process starts a second thread."""
    _share_one_arena()
    _keep_freed_memory()


def _share_one_arena() -> None:
    """Make all threads share one arena, so that they reuse each other's freed memory.

    With one arena per thread, every thread that handles a large value retains space for several, which doubles the
    node's memory use. Contention is low, because the GIL already serializes most threads.
    """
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
    """Make the allocator reuse the memory of large values, instead of unmapping it and faulting it in again.

    glibc retains twice the size of the largest block ever freed (see M_MMAP_THRESHOLD). This block is never touched, so
    it costs no resident memory.
    """
    bytes(_LARGEST_BLOCK_BYTES)
