"""Refuses to change a data directory that belongs to another user."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from raftkv.errors import InvalidRequest
from raftkv.storage.wal.wal import LOCK_PATH

if TYPE_CHECKING:
    pass


def check_user(data_dir: Path) -> None:
    """Refuse to run as a user other than the node's, because the node could not open the files that this would write.

    Raises:
        InvalidRequest: The message names the node's user.
    """
    if sys.platform != "win32":
        import pwd

        try:
            owner = (data_dir / LOCK_PATH).stat().st_uid
        except OSError:  # opening the directory will report the problem
            return
        if owner != os.geteuid():
            user = f"#{owner}"  # sudo accepts this form too
            with suppress(KeyError):
                user = pwd.getpwuid(owner).pw_name
            raise InvalidRequest(
                f"the node in {data_dir} runs as the user {user} and could not open files written by another user; "
                f"run this command with sudo -u {user}"
            )
