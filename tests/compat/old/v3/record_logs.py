"""Records version 3 logs."""

import sys
from pathlib import Path

from raftkv.kv.versions.rules import RULES
from tests.compat.old.logs import record

if __name__ == "__main__":
    record(Path(sys.argv[1]), (RULES[3], "budget"))
