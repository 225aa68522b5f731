"""Makes a container's memory limit raise `MemoryError`, so that a command can refuse an input that does not fit.

At a cgroup's limit the kernel kills a process, which may be a node in the same container. At the limit of `ulimit -d`
it only refuses the allocation.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from raftkv.cgroups import cgroups

ROOT: Final = Path("/")
_RESERVE_BYTES: Final = 16 << 20
"""For the program's code and the kernel's page tables."""
_MIN_BYTES: Final = 128 << 20
"""Ordinary input is attempted even in a cgroup that looks full."""


@contextmanager
def within_cgroup_memory() -> Iterator[None]:
    """Let the process grow only by what its cgroups have free now. Without a limit, nothing changes."""
    with ExitStack() as stack:
        if sys.platform == "linux":
            import resource

            with suppress(OSError, ValueError):
                size = _field(Path("/proc/self/status"), "VmData:") << 10
                limit = size + max(free_bytes() - _RESERVE_BYTES, _MIN_BYTES)
                soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
                if limit < (sys.maxsize if soft == resource.RLIM_INFINITY else soft):
                    resource.setrlimit(resource.RLIMIT_DATA, (int(limit), hard))
                    stack.callback(resource.setrlimit, resource.RLIMIT_DATA, (soft, hard))
        yield


def free_bytes() -> float:
    """Return the memory and swap that the cgroups have free, or infinity. The page cache counts as free."""
    swap = _field(ROOT / "proc/meminfo", "SwapFree:") << 10
    return min((_free_in(cgroup, swap) for cgroup in cgroups("memory", ROOT)), default=math.inf)


def _free_in(cgroup: Path, swap: int) -> float:
    if (cgroup / "memory.max").exists():  # cgroup v2
        limit = _limit(cgroup / "memory.max") + min(swap, _limit(cgroup / "memory.swap.max"))
        return limit - _field(cgroup / "memory.stat", "anon")
    if (cgroup / "memory.limit_in_bytes").exists():
        limit = min(_limit(cgroup / "memory.limit_in_bytes") + swap, _limit(cgroup / "memory.memsw.limit_in_bytes"))
        return limit - _field(cgroup / "memory.stat", "total_rss")
    return math.inf


def _limit(file: Path) -> float:
    with suppress(OSError, ValueError):  # "max" means no limit
        return int(file.read_bytes())
    return math.inf


def _field(file: Path, name: str) -> int:
    """Return the number after the word `name` in `file`. Raises `ValueError` if there is none."""
    words = file.read_bytes().split()
    return int(words[words.index(name.encode()) + 1])
