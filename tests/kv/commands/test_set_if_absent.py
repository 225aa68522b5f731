"""The fast path of SETNX and MSETNX changes no result and no charge."""

from itertools import product

import pytest

from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.versions.numbers import MACHINE_VERSION
from tests.kv.driver import Driver


@pytest.mark.parametrize("flushed", [False, True])
@pytest.mark.parametrize("version", range(1, MACHINE_VERSION + 1))
def test_any_exists_equals_reading_each_value(version, flushed):
    """Keys may be stored, expired, long, or written by the same batch."""
    driver = Driver(version=5)  # a long string is one row
    for command in ("set stored v", "set expired v px 5", "sadd set m", "set long " + "v" * 2 * LONG_BYTES):
        driver.write(command)
    for keys in product([b"absent", b"stored", b"expired", b"set", b"long", b"pending", b"k" * 4000], repeat=2):
        fast, plain = both = [Changes(driver.store, 9, driver.now_ms + 1000, version, 1) for _ in range(2)]
        for changes in both:
            if flushed:
                changes.clear()
            changes.put_string(b"pending", b"v")
        assert fast.any_exists([*keys]) == any(plain.value(key) is not None for key in keys)
        assert len({(one.load, one.budget.steps, one.read_bytes, one.lookups, one.misses) for one in both}) == 1
