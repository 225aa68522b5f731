"""Recognize that the disk of the servers' data is the reason for a failure."""

import shutil
from pathlib import Path
from typing import Final

FULL_BYTES: Final = 64 << 20
"""With less free space, a server that makes no progress will not make any."""
LOW_BYTES: Final = 320 << 20
"""With less free space, a raftkv node may refuse writes to keep its reserve."""
PATIENCE_S: Final = 3.0
"""How long servers get to free space by themselves."""


def free_bytes(directory: Path) -> int:
    """Return the free space on the disk of `directory`."""
    return shutil.disk_usage(directory).free


def shortage(directory: Path) -> str | None:
    """Return a message if the disk of `directory` has too little space for the servers, or else None."""
    if (free := free_bytes(directory)) >= LOW_BYTES:
        return None
    return (
        f"not enough disk space: the servers left {free >> 20} MiB free in {directory}; "
        "choose a larger disk with --data-dir"
    )
