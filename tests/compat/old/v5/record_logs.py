"""Records version 5 logs."""

import contextlib
import sys
from pathlib import Path

from raftkv.kv.versions.rules import RULES
from tests.compat import long_data
from tests.compat.old.logs import TESTS, record, replay
from tests.compat.old.v4.record_logs import SHARD_TESTS
from tests.compat.recordings import save_log
from tests.kv.driver import Driver

BUDGET_PLACE = (RULES[5], "budget")
LONG_TESTS = (
    "tests/kv/test_long_names.py", "tests/kv/test_long_strings.py", "tests/kv/state/test_deletions.py", "tests/kv/apply/test_cleanup.py",
    "tests/kv/rows/test_databases.py", "tests/server/lua/test_effects.py", "tests/kv/shards/test_steps.py",
)  # fmt: skip
LATER_WRITES = (
    "EXPIRE lasting 100", "GETEX lasting PERSIST", "PERSIST expiring", "SETRANGE expiring 65530 across-a-boundary",
    "APPEND expiring end", "SETBIT bitmap 7 1", "BITFIELD bitmap INCRBY u16 524280 5", "BITOP XOR mixed bitmap lasting",
    "COPY expiring copied", "RENAME copied renamed", "MOVE renamed 1", "GETDEL mixed", "SET bitmap short KEEPTTL GET",
    "PEXPIRE expiring 10", "ZPOPMIN zset", "DEL hash set",
)  # fmt: skip


def long_data_log():
    """Return a log of long names and strings, which is larger than any that is taken from the tests."""
    driver = Driver()
    for request in (*long_data.WRITES, *LATER_WRITES):
        driver.write(request)
    driver.pass_ms(20)
    driver.write("FLUSHALL")
    return [(1, is_batch, payload) for is_batch, payload in driver.log]


if __name__ == "__main__":
    target = Path(sys.argv[1])
    (target / "logs").mkdir(exist_ok=True)
    steps = list(replay(long_data_log(), contextlib.nullcontext(), BUDGET_PLACE))
    save_log(target / "logs" / "long_data.msgpack.xz", steps)
    record(target, BUDGET_PLACE, (*TESTS, *SHARD_TESTS, "tests/node/test_registry_quota.py"), LONG_TESTS)
