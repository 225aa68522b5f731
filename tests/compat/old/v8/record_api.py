"""Records the public API."""

import sys
from pathlib import Path

from raftkv_cli.main import main as command_line
from tests.compat.old.api import record
from tests.compat.old.v2.record_api import EXPORTING, JSON_TYPES, OTHERS
from tests.compat.old.v7.record_api import MOVED_IN_0_8
from tests.compat.python_api import resolve

if __name__ == "__main__":
    types = {command: resolve(path) for command, path in (JSON_TYPES | MOVED_IN_0_8).items()}
    record(Path(sys.argv[1]), command_line, EXPORTING, OTHERS, types)
