"""Hashes with fields that have expired and are not deleted yet."""

from raftkv.kv.apply.expiry import MAX_PER_BATCH
from tests.kv.driver import Driver
from tests.objects.driven_node import UNPACKED

LIVE = {b"a": b"1", b"b": b"2"}


def expiring(key, count, ms):
    names = [f"f{number}" for number in range(count)]
    return f"HSET {key} {' 0 '.join(names)} 0", f"HPEXPIRE {key} {ms} FIELDS {count} {' '.join(names)}"


def overdue(layout="rows", driver=None):
    """Return a driver whose hash d has `LIVE` and 20 expired fields. For two entries, another hash is cleaned first."""
    driver = driver or Driver()
    if layout == "rows":
        driver.write(f"HSET d a 1 {UNPACKED}", "HDEL d long")
    driver.write("HSET d a 1 b 2", "HPEXPIRE d 3 FIELDS 1 b", *expiring("d", 20, 2), *expiring("gone", 2, 2))
    driver.write(*expiring("first", 2 * MAX_PER_BATCH, 1))
    driver.pass_ms(3)
    return driver
