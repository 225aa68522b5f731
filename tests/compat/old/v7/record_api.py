"""Records the public API."""

import sys
from pathlib import Path

import raftkv
from raftkv_cli.main import main as command_line
from tests.compat.old.api import record
from tests.compat.old.v2.record_api import EXPORTING, JSON_TYPES, OTHERS
from tests.compat.python_api import resolve

MOVED_IN_0_8 = {
    "member plan": "raftkv.admin.member_plan:Plan",
    "health": "raftkv.admin.diagnosis.health:Health",
    "doctor": "raftkv.admin.diagnosis.checks:Finding",
    "import-redis": "raftkv.admin.transfer.report:Summary",
}

if __name__ == "__main__":
    paths = JSON_TYPES | MOVED_IN_0_8 if raftkv.__version__ == "0.8.0" else JSON_TYPES
    types = {command: resolve(path) for command, path in paths.items()}
    record(Path(sys.argv[1]), command_line, EXPORTING, OTHERS, types)
