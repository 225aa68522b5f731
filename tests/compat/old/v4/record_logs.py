"""Records version 4 logs."""

import sys
from pathlib import Path

from raftkv.kv.versions.rules import RULES
from tests.compat.old.logs import TESTS, record

SHARD_TESTS = (
    "tests/kv/shards/test_steps.py",
    "tests/kv/shards/test_ownership.py",
    "tests/node/shards/test_routing.py",
)

if __name__ == "__main__":
    record(Path(sys.argv[1]), (RULES[4], "budget"), (*TESTS, *SHARD_TESTS))
