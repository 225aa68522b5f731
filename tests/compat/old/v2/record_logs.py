"""Records version 2 logs."""

import sys
from pathlib import Path

from raftkv.kv import keyspace
from tests.compat.old.logs import record

if __name__ == "__main__":
    record(Path(sys.argv[1]), (keyspace, "Budget"))
