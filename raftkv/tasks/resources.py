"""How many CPUs this process may use, and how much memory it has."""

from __future__ import annotations

import math
import mmap
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def usable_cpus(root: Path = Path("/")) -> int:
    """Return the number of CPUs that the affinity and the cgroup quotas allow, rounded up. `root` holds proc and sys."""
    cpus = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(math.ceil(min([cpus, *map(_quota, _cgroups(root))])), 1)


def _cgroups(root: Path) -> Iterator[Path]:
    """Yield the directory of each CPU cgroup of this process, and those above it.

    In a container, the process's own cgroup may be mounted at the top, so some of them do not exist.
    """
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or "cpu" in controllers.split(","):
                own = Path(path.lstrip("/"))
                for mount in {controllers, "cpu"} if controllers else {""}:
                    yield from (root / "sys/fs/cgroup" / mount / each for each in (own, *own.parents))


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
