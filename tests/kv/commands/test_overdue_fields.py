"""No read returns a hash field that has expired, although entries delete only a few hundred at a time."""

import pytest

from raftkv.kv.apply.expiry import MAX_PER_BATCH
from raftkv.kv.commands.table import parse_request
from tests.kv.driver import Driver, arguments, lower_limits
from tests.kv.overdue_fields import LIVE, expiring, overdue
from tests.objects.driven_node import DrivenNode


@pytest.mark.parametrize(("layout", "logged"), [("packed", False), ("rows", False), ("rows", True)])
def test_reads_of_a_whole_hash_skip_expired_fields(layout, logged):
    driver = overdue(layout)
    requests = ["HLEN d", "HGETALL d", "HKEYS d", "HVALS d", "HSCAN d 0", "HSCAN d 0 NOVALUES", "DUMP d"]
    requests += ["HRANDFIELD d 99 WITHVALUES", "HLEN gone", "DUMP gone", "HRANDFIELD gone", "HRANDFIELD gone -2"]
    replies = driver.write(*requests) if logged else [*map(driver.read, requests)]
    assert driver.machine.has_overdue
    while driver.machine.has_overdue:
        driver.pass_ms(0)
    assert replies[:2] == [2, LIVE]
    assert replies == [*map(driver.read, requests)]


def test_random_fields_are_as_many_as_without_the_expired_ones():
    machine = overdue().machine

    def draws(count):
        command = parse_request(arguments(f"HRANDFIELD d {count}"))
        return [machine.read_concurrently(command.with_random(seed)) for seed in range(12)]

    assert set(draws("")) == set(LIVE)
    assert all(sorted(fields) == [*LIVE] for fields in draws(2))
    assert all(len(fields) == 5 and set(fields) <= set(LIVE) for fields in draws(-5))


@pytest.mark.parametrize(("version", "replies"), [(6, [22, 2]), (7, [2, 1])])
def test_an_entry_hides_expired_fields_from_version_7(version, replies):
    driver = overdue(driver=Driver(version=version))
    assert driver.read("HLEN d") == 2
    assert driver.write("HLEN d", "HDEL d a f1") == replies


@pytest.mark.long
def test_fields_that_an_entry_skips_exceed_no_limit_and_are_deleted_by_the_next(monkeypatch):
    driver = Driver()
    driver.write(*expiring("d", 4 * MAX_PER_BATCH, 1))
    lower_limits(monkeypatch, elements=100)
    driver.now_ms += 2
    assert driver.write("HLEN d") == [0]
    driver.pass_ms(0)
    assert not driver.machine.has_overdue


@pytest.mark.parametrize("layout", ["packed", "rows"])
def test_a_dict_skips_expired_items(layout):
    node, may_cache = DrivenNode("HSET d a 1"), []
    node.state.report_changes(may_cache.append)
    overdue(layout, node.driver)
    node.state.replica_changed()
    assert node.items.copy() == {"a": 1, "b": 2}
    assert node.state.read((b"HLEN", b"d")) == 2
    assert may_cache == [True, False], "the other processes of a shared node must ask again"
