"""Finds the control groups that limit this process on Linux."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def cgroups(controller: str, root: Path) -> Iterator[Path]:
    """Yield the directory of this process's cgroup for `controller`, and those above it. `root` holds proc and sys.

    In a container, the process's own cgroup may be mounted at the top, so some of them do not exist.
    """
    with suppress(OSError, ValueError):
        for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or controller in controllers.split(","):
                own = Path(path.lstrip("/"))
                for mount in {controllers, controller} if controllers else {""}:
                    yield from (root / "sys/fs/cgroup" / mount / each for each in (own, *own.parents))
