"""The commands of job queues start few scans of the store, and reading ahead changes no result."""

import random
from unittest.mock import Mock

import pytest

from raftkv.kv.state.read_ahead import ReadAhead
from raftkv.kv.types.collection import PREFIX_BYTES
from tests.kv.driver import Driver, empty_store


@pytest.mark.parametrize("sizes", [(0, 10), (10, 10, 3_000, 20_000)])
def test_a_scan_yields_what_the_store_would(sizes):
    rng, store, ahead = random.Random(0), empty_store(), ReadAhead()
    names = [b"e" * PREFIX_BYTES + bytes([number]) for number in range(120)]
    store.write({name: bytes(rng.choice(sizes)) for name in rng.sample(names, 80)})
    for _ in range(300):
        start, end = sorted(rng.sample(names, 2))
        assert list(ahead.scan(store, start, end)) == list(store.scan(start, end))


def test_the_trims_of_one_entry_share_their_scans():
    driver = Driver()
    driver.write(*["XADD events * f v"] * 100)
    driver.store.scan = Mock(wraps=driver.store.scan)
    assert driver.write(*(f"XTRIM events MAXLEN {length}" for length in range(99, 79, -1))) == [1] * 20
    assert driver.store.scan.call_count == 3


def test_removing_a_job_near_the_end_of_a_list_starts_no_scan():
    driver = Driver()
    driver.write("RPUSH active a b c d e f g h")
    driver.store.scan = Mock(wraps=driver.store.scan)
    assert driver.write("LREM active -1 g", "LREM active 1 a") == [1, 1]
    assert driver.store.scan.call_count == 0
    assert b"".join(driver.read("LRANGE active 0 -1")) == b"bcdefh"
