"""Records version 10 logs."""

import sys
from pathlib import Path

from tests.compat.old.v7.record_logs import record_version

if __name__ == "__main__":
    record_version(Path(sys.argv[1]), 10, "tests/cluster_settings/test_rules.py")
