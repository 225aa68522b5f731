"""Records version 7 logs."""

import contextlib
import sys
from pathlib import Path

from raftkv.kv.versions.rules import RULES
from tests.compat.old.logs import TESTS, record, replay
from tests.compat.old.v4.record_logs import SHARD_TESTS
from tests.compat.old.v5.record_logs import LONG_TESTS, long_data_log
from tests.compat.recordings import save_log

NEW_LONG_TESTS = (
    "tests/kv/types/test_chunked_strings.py", "tests/kv/commands/test_hash_combined.py", "tests/server/lua/test_functions.py",
    "tests/server/lua/test_functions_in_router.py", "tests/node/router/test_logged_reads.py",
)  # fmt: skip


def record_version(target, version, *more_tests):
    """Record the logs of a release with this machine version."""
    budget_place = (RULES[version], "budget")
    (target / "logs").mkdir(exist_ok=True)
    steps = list(replay(long_data_log(), contextlib.nullcontext(), budget_place))
    save_log(target / "logs" / "long_data.msgpack.xz", steps)
    tests = (*TESTS, *SHARD_TESTS, "tests/node/test_registry_quota.py", *more_tests)
    record(target, budget_place, tests, (*LONG_TESTS, *NEW_LONG_TESTS))


if __name__ == "__main__":
    record_version(Path(sys.argv[1]), 7)
