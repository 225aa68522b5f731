"""Rewrite the files in `data/` by running release 0.1.0: `python -m tests.compat.regenerate [logs] [messages] [directories] [api]`."""

import sys
import tempfile

from tests.compat.recordings import DATA
from tests.compat.release import Release

PARTS = ("logs", "messages", "directories", "api")

if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - set(PARTS):
        sys.exit(f"unknown part {', '.join(sorted(unknown))}; choose from {', '.join(PARTS)}")
    with tempfile.TemporaryDirectory() as tree:
        release = Release(tree)
        for part in sys.argv[1:] or PARTS:
            release.run(f"record_{part}", DATA)
