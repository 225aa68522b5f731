"""Filling the small disk of a chaos run."""

import errno
import os
from types import SimpleNamespace

import pytest

from raftkv_cli.chaos.disk_full import SIZE_BYTES, SmallDisk


@pytest.mark.parametrize("leave_bytes", [0, 100_000, 4 << 20])
def test_the_disk_fills_while_the_node_writes(tmp_path, monkeypatch, leave_bytes):
    """The node takes space between each measurement and the allocation that follows."""
    free = SIZE_BYTES

    def allocate(descriptor, offset, length):
        nonlocal free
        free = max(free - 200_000, 0)
        if length > free:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        free -= length

    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", lambda path: SimpleNamespace(f_bavail=free, f_frsize=1))
        patch.setattr(os, "posix_fallocate", allocate, raising=False)
        SmallDisk(tmp_path).fill(leave_bytes)
    assert leave_bytes - 200_000 <= free < leave_bytes + 4096
