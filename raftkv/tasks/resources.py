"""How many CPUs this process may use, and how much memory it has."""

from __future__ import annotations

import math
import mmap
import os
import sys
from contextlib import suppress
from pathlib import Path

from raftkv.cgroups import cgroups


def usable_cpus(root: Path = Path("/")) -> int:
    """Return the number of CPUs that the affinity and the cgroup quotas allow, rounded up. `root` holds proc and sys."""
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(math.ceil(min([cpus, *map(_quota, cgroups("cpu", root))])), 1)


def _quota(cgroup: Path) -> float:
    for files in (("cpu.max",), ("cpu.cfs_quota_us", "cpu.cfs_period_us")):  # cgroup v2, then v1
        with suppress(OSError, ValueError):  # "max" and -1 mean no quota
            quota, period = map(int, " ".join((cgroup / each).read_text(encoding="ascii") for each in files).split())
            return quota / period if quota > 0 and period > 0 else math.inf
    return math.inf


def resident_bytes() -> int:
    """Return the resident memory of this process: the present one on Linux, else the highest so far, or 0 on Windows."""
    with suppress(OSError):
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    if sys.platform == "win32":
        return 0
    import resource

    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)
