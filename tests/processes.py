"""Looks at processes that are not children of the test."""

import subprocess
import sys
from contextlib import suppress
from pathlib import Path


def is_dead(pid):
    if sys.platform != "linux":
        listed = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False)
        return listed.stdout.strip()[:1] in ("", "Z")
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] == "Z"
    return True
