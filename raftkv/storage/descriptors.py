"""Shortages of file descriptors, which another part of the process may cause at any time.

An open that fails for this reason has changed nothing, so it can be repeated. `OsDisk` waits and repeats it, which the
node sees as a slow disk. RocksDB cannot wait, so its store is reopened later, as after a full disk.
"""

import errno
import os
from typing import Final

from raftkv.errors import DiskFull

SHORTAGE: Final = "the node's process has too many open files; close some, or raise its limit (ulimit -n)"
_CODES: Final = (errno.EMFILE, errno.ENFILE)


class StoreLacksDescriptors(DiskFull):
    """The state store could not open a file."""


def is_shortage(error: BaseException) -> bool:
    """Return whether `error` reports a shortage. RocksDB's errors have no code, so the message is matched too."""
    return getattr(error, "errno", None) in _CODES or any(os.strerror(code) in str(error) for code in _CODES)
