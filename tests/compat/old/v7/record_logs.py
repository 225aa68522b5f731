"""Records version 7 logs."""

import contextlib
import sys
from pathlib import Path

from raftkv.kv.versions.rules import RULES
from tests.compat.old.logs import TESTS, record, replay
from tests.compat.old.v4.record_logs import SHARD_TESTS
from tests.compat.old.v5.record_logs import LONG_TESTS, long_data_log
from tests.compat.recordings import save_log

BUDGET_PLACE = (RULES[7], "budget")
NEW_LONG_TESTS = (
    "tests/kv/types/test_chunked_strings.py", "tests/kv/commands/test_hash_combined.py", "tests/lua/test_functions.py",
    "tests/lua/test_functions_in_router.py", "tests/router/test_logged_reads.py",
)  # fmt: skip

if __name__ == "__main__":
    target = Path(sys.argv[1])
    (target / "logs").mkdir(exist_ok=True)
    steps = list(replay(long_data_log(), contextlib.nullcontext(), BUDGET_PLACE))
    save_log(target / "logs" / "long_data.msgpack.xz", steps)
    tests = (*TESTS, *SHARD_TESTS, "tests/node/test_registry_quota.py")
    record(target, BUDGET_PLACE, tests, (*LONG_TESTS, *NEW_LONG_TESTS))
