"""redis-py's lock scripts when the new TTL is 0 or less, which differs between redis-py versions."""

import pytest

from raftkv.kv.commands.v1.lock_scripts import DELETING_EXTEND, DELETING_REACQUIRE, EXTEND, REACQUIRE
from raftkv.kv.replies import OK
from tests.kv.driver import Driver


@pytest.mark.parametrize(
    ("script", "left"), [(EXTEND, 1), (REACQUIRE, 1), (DELETING_EXTEND, 0), (DELETING_REACQUIRE, 0)]
)
def test_a_lock_without_time_is_deleted_or_left_as_it_is(script: str, left: int) -> None:
    """Deleted by the scripts before 8.2, left by those since; each answers its owner 1."""
    driver = Driver()
    assert driver.write("set lock mine ex 100", f"evalsha {script} 1 lock mine -1 1") == [OK, 1]
    assert driver.read("exists lock") == left


def test_a_lock_is_extended_alike_by_all() -> None:
    """As long as time is left, the versions do the same."""
    driver = Driver()
    for script in (EXTEND, DELETING_EXTEND):
        assert driver.write("set lock mine ex 100", f"evalsha {script} 1 lock mine 50000 0") == [OK, 1]
        assert driver.read("ttl lock") == 150
