"""Measures a directory as `du` does."""

import os
from contextlib import suppress
from pathlib import Path


def used_bytes(root: Path) -> int:
    """Return the space of the files below `root`. Hard links count once, and files that vanish meanwhile not at all."""
    sizes: dict[tuple[int, int], int] = {}
    for directory, _, names in os.walk(root):
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(directory, name).lstat()
                sizes[status.st_dev, status.st_ino] = 512 * getattr(status, "st_blocks", status.st_size // 512)
    return sum(sizes.values())
