"""A crash at any disk operation, whatever becomes of unsynced data, never loses an acknowledged write."""

import random

import pytest

from raftkv.errors import StorageError
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.wal.wal import LogWrite
from tests.storage.wal.log_model import (
    Driver,
    Step,
    continue_and_check,
    count_operations,
    entries,
    run_until_crash,
)
from tests.storage.wal.workloads import WORKLOADS

FATES = [
    (Survival.CLEAN, 0),
    (Survival.LOST, 0),
    (Survival.TORN, 1),
    (Survival.TORN, 2),
    (Survival.REORDERED, 1),
    (Survival.REORDERED, 2),
]


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("name", WORKLOADS)
def test_a_crash_at_any_operation_loses_nothing_acknowledged(name: str) -> None:
    """Whatever the operation and the fate of unsynced writes, the log recovers to what was acknowledged or to that and
    the write under way, and goes on from there."""
    steps = WORKLOADS[name]
    for operation in range(1, count_operations(steps) + 1):
        for survival, seed in FATES:
            driver = Driver(SimDisk(random.Random(1000 * operation + seed)))
            driver.disk.crash_at(operation)
            assert run_until_crash(driver, steps)
            driver.disk.crash(survival)
            driver.open()
            continue_and_check(driver)


@pytest.mark.sample(2)
@pytest.mark.long
@pytest.mark.parametrize("name", WORKLOADS)
def test_a_crash_in_recovery_loses_nothing_either(name: str) -> None:
    """Recovery may itself be interrupted at any operation, and begins again from there."""
    steps = WORKLOADS[name]
    for operation in range(1, count_operations(steps) + 1):
        survival, seed = FATES[operation % len(FATES)]
        recovery_operation = 0
        crashed = True
        while crashed:
            recovery_operation += 1
            driver = Driver(SimDisk(random.Random(operation)))
            driver.disk.crash_at(operation)
            assert run_until_crash(driver, steps)
            driver.disk.crash(survival)
            driver.disk.crash_at(driver.disk.operations + recovery_operation)
            crashed = run_until_crash(driver, [])
            if crashed:
                driver.disk.crash(FATES[(recovery_operation + seed) % len(FATES)][0])
                driver.open()
            driver.check()


@pytest.mark.sample(4)
@pytest.mark.parametrize("name", WORKLOADS)
@pytest.mark.parametrize("survival", [Survival.LOST, Survival.REORDERED])
def test_a_failed_sync_is_never_papered_over(survival: Survival, name: str) -> None:
    """After a failed fsync the next start still sees what the disk does not hold; what it builds on that survives the
    next crash."""
    steps = WORKLOADS[name]
    for operation in range(1, count_operations(steps) + 1):
        for kind in ("seen", "dropped"):
            driver = Driver(SimDisk(random.Random(operation)))
            failed = _fail_sync(driver, steps, operation)
            if not failed:
                continue
            driver.disk.restart()
            driver.open()
            driver.check()
            if kind == "seen":
                last = driver.acked.last
                driver.write(
                    LogWrite(9, entries=entries(last.index + 1, last.index + 1, max(1, last.term)), commit=last.index)
                )
            driver.disk.crash(survival)
            driver.open()
            continue_and_check(driver)


def _fail_sync(driver: Driver, steps: list[Step], operation: int) -> bool:
    """Run the steps with an error in one operation; whether it was a sync and stopped the node."""
    driver.disk.fail_at(operation, StorageError("cannot sync: Input/output error"))
    try:
        driver.open()
        for step in steps:
            step(driver)
    except StorageError:
        return driver.disk.history[operation - 1].startswith("sync ")
    return False
