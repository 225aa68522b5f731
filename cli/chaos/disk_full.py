"""A small tmpfs for one node, which can be filled to inject a full disk. Mounting it needs root on Linux.

The disk is filled with a single extra file next to the node's files, and is unmounted when the context exits.
"""

import errno
import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import TracebackType

SIZE_BYTES = 256 << 20
"""Enough for a few WAL segments plus the node's reserve."""
_FILL = "filled-by-chaos"
_BLOCK = 4096
_STEP_BYTES = 1 << 20


class SmallDisk:
    """A context manager that mounts the disk. `problem` says why mounting failed, and is None on success.

    Args:
        directory: The mount point, created if it does not exist.
    """

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.problem: str | None = None
        self._mounted = False

    def __enter__(self) -> SmallDisk:
        self.problem = self._mount()
        self._mounted = self.problem is None
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._mounted:
            subprocess.run(["umount", str(self.directory)], check=True, capture_output=True)

    def _mount(self) -> str | None:
        if sys.platform != "linux" or os.geteuid() != 0:
            return "only root on Linux can mount a small disk"
        self.directory.mkdir(parents=True, exist_ok=True)
        command = ["mount", "-t", "tmpfs", "-o", f"size={SIZE_BYTES},mode=0700", "raftkv-chaos", str(self.directory)]
        try:
            subprocess.run(command, check=True, capture_output=True)
        except FileNotFoundError:
            return "there is no mount command"
        except subprocess.CalledProcessError as error:
            return f"cannot mount a small disk on this machine: {error.stderr.decode(errors='replace').strip()}"
        return None

    def fill(self, leave_bytes: int) -> None:
        """Fill the disk, leaving about `leave_bytes` free. The node keeps writing, so this is done in small steps."""
        with (self.directory / _FILL).open("wb") as file:
            for offset in range(0, SIZE_BYTES, _STEP_BYTES):
                left = os.statvfs(self.directory)
                take = min(left.f_bavail * left.f_frsize - leave_bytes, _STEP_BYTES)
                if take < _BLOCK:
                    return
                try:
                    os.posix_fallocate(file.fileno(), offset, take // _BLOCK * _BLOCK)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def release(self) -> None:
        """Free the space that `fill` took."""
        (self.directory / _FILL).unlink(missing_ok=True)

    def keep(self, to: Path) -> None:
        """Copy the node's files to `to` so that they survive the unmount. Does nothing if no disk is mounted."""
        if self._mounted:
            shutil.copytree(self.directory, to, ignore=shutil.ignore_patterns(_FILL))
