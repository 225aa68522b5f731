"""Tests of when an eviction is ruled out."""

from raftkv.client.url import Address
from raftkv_bench.cluster_load import info
from raftkv_bench.cluster_load.evictions import Evictions


def memory(evicted=0, policy="allkeys-lru", limit=1000, process="first", commands=100):
    reply = (
        f"run_id:{process}\r\nused_memory:1\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n"
        f"total_commands_processed:{commands}\r\nevicted_keys:{evicted}\r\n"
    )
    return info.memory(info.fields(reply.encode()))


def is_ruled_out(first, *later, answers=True):
    evictions, address = Evictions(), Address("a", 1)
    evictions.observe(address, first, True)
    evictions.begin()
    for one in later:
        evictions.observe(address, one, True)
    return evictions.doubt(lambda address: answers) is None


def test_only_evictions_during_the_run_count():
    assert is_ruled_out(memory(5), memory(5))
    assert not is_ruled_out(memory(5), memory(6))


def test_a_restart_does_not_hide_earlier_or_later_evictions():
    assert not is_ruled_out(memory(), memory(1), memory(limit=0), memory(limit=0, process="second"))
    assert not is_ruled_out(memory(5, limit=0), memory(5, limit=0, process="second"))


def test_a_reset_counter_proves_nothing_where_keys_may_be_evicted():
    assert not is_ruled_out(memory(), memory(commands=3))
    assert not is_ruled_out(memory(), memory(process="second"))


def test_a_master_that_cannot_be_asked_is_judged_by_its_configuration():
    assert not is_ruled_out(memory(), answers=False)
    for options in ({"limit": 0}, {"policy": "noeviction"}, {"policy": "volatile-lru"}):
        assert is_ruled_out(memory(**options), memory(process="second", **options), answers=False)


def test_the_evictions_of_a_replica_count_but_its_restart_does_not():
    evictions, address = Evictions(), Address("a", 1)
    evictions.begin()
    for one in (memory(5), memory(process="second")):
        evictions.observe(address, one, False)
    assert evictions.doubt(lambda address: True) is None
    for is_master in (False, True):
        evictions.observe(address, memory(1, process="second"), is_master)
    assert evictions.doubt(lambda address: True) is not None


def test_eviction_is_not_ruled_out_without_info():
    assert not is_ruled_out(None, None)
