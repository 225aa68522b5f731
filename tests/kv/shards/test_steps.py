"""The steps of a split in the state machine: the pause, what the child inherits, the sweep and the map."""

import random

import pytest
from msgspec.structs import replace

from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.commands.generic import DescribeKeys
from raftkv.kv.coordination.rows import HOME_TABLES
from raftkv.kv.replies import OK
from raftkv.kv.restore import begin_restored_state
from raftkv.kv.shards import steps
from raftkv.kv.shards.state import Phase, Split, ranges_of
from raftkv.kv.state_machine import KvMachine
from raftkv.support.slots import HOME, SLOTS
from tests.kv.driver import START_MS, rows_of
from tests.kv.shards.machines import CUT, Machine, cut, enabled, news_of, release, split, unsharded


def test_enable_can_be_undone_until_the_first_split():
    """Commands across slots then work again."""
    home = enabled()
    assert home.step(steps.Disable()) is None
    assert home.do("mset a 1 b 1") == OK
    assert split(enabled())[0].step(steps.Disable()) is not None


def test_an_older_version_ignores_steps():
    """Release 0.3.0 does not read that field of an entry."""
    assert Machine(version=3).step(steps.Enable()) is None


def test_writes_wait_between_the_cut_and_the_decision():
    """The parent still serves reads, and the child none."""
    parent = enabled("set a 1")
    child = cut(parent)
    assert parent.write("set a 2", "set b 2") == child.write("set a 2", "incr b") == [DEFERRED] * 2
    assert parent.read("get a") == b"1"
    assert child.read("get a").code == child.read("dbsize").code == "CLUSTERDOWN"


def test_the_first_decision_is_final():
    """Late and repeated steps change nothing, also during a later attempt."""
    parent = enabled()
    cut(parent)
    aborted = parent.step(steps.Abort("child"))
    assert parent.step(steps.Release("child")) == parent.step(CUT) == aborted
    parent.step(replace(CUT, child="second"))
    assert parent.step(steps.Release("child")).phase is Phase.CUT
    assert parent.step(steps.Release("second")) == parent.step(steps.Abort("second"))
    assert parent.do("get a").code == "MOVED"


@pytest.mark.parametrize(
    ("first", "last"), [(0, 16383), (0, 8191), (9000, 9999), (9000, 16384), (16384, 16383), (-1, 5)]
)
def test_a_split_takes_one_end_without_the_home_slot(first, last):
    """Any other CUT changes nothing."""
    assert enabled().step(replace(CUT, first=first, last=last)).phase is Phase.OPEN


def test_the_pause_stops_leases_but_not_ttls():
    """A key that expired during the pause does not return in the child."""
    parent = enabled("raftkv.lease.grant 2000", "set a 1 px 700")
    child = cut(parent)
    for _ in range(8):
        parent.pass_ms(500)
    assert parent.read("get a") is None
    release(parent, child)
    assert child.read("get a") is None
    assert parent.do("raftkv.lease.ttl 1") == 2000


@pytest.mark.parametrize("swap", ["del nothing", "swapdb 0 3"])
def test_the_child_inherits_only_database_0_and_its_feeds(swap):
    """A cursor from the parent stays valid, until the feed's lifetime ends."""
    parent = enabled(swap, "raftkv.lease.grant 2000", "raftkv.lock.acquire l 1", "raftkv.task.enqueue i q n x delay 99")
    parent.do("rpush other x", database=3)
    cursor = parent.do("raftkv.htrack a")
    parent.do("hset a f 1")
    _, child = split(parent)
    assert child.machine.unique_id not in (b"", parent.machine.unique_id)
    assert len(child.data()) == 1
    assert not [name for name, _ in rows_of(child.store) if name.startswith((*HOME_TABLES, b"s", b"r"))]
    assert child.machine.view().read(DescribeKeys()) == [[0, 1, 0, 0]]
    child.sweep()
    child.do("hset a g 2")
    assert child.do(f"raftkv.hwatch a {cursor} 1")[1] == [[b"f", b"1"], [b"g", b"2"]]
    child.pass_ms(4_000_000)
    assert child.do(f"raftkv.hwatch a {cursor} 1").code == "COMPACTED"
    assert child.machine.next_expiry_ms is None


def test_the_parent_keeps_foreign_keys_until_the_child_has_opened():
    """Until then, it proposes no entries for the sweep."""
    parent, child = split(enabled("set a 1"))
    parent.pass_ms(1000)
    assert parent.data()
    assert parent.machine.next_expiry_ms is None
    parent.step(news_of(child))
    parent.sweep()
    assert not parent.data()


@pytest.mark.long
def test_the_sweeps_divide_the_rows_and_survive_restarts():
    """Each row of each type ends up in exactly one group."""
    pairs = " ".join(f"{number} m{number}" for number in range(200))
    writes = [f"set s{number} 1 ex 999" for number in range(2000)]
    for tag in "ab":
        writes += [f"{name} {{{tag}}}{name} {pairs}" for name in ("hset", "zadd", "rpush", "sadd")]
        writes += [f"hexpire {{{tag}}}hset 999 fields 1 7", f"xadd {tag} 1 f v", f"xgroup create {tag} g 0"]
    parent = enabled(*writes)
    before = parent.data()
    _, child = split(parent)
    parent.step(news_of(child))
    for group in parent, child:
        group.pass_ms(10)
        assert 0 < group.machine.swept < 1
        group.machine = KvMachine(group.store)
        group.sweep()
        replica = Machine()
        replica.follow(group.log)
        assert replica.machine.digest == group.machine.digest
    assert sorted(parent.data() + child.data()) == before


def test_foreign_keys_cause_no_notifications():
    """Neither their expiry nor the sweep is published."""
    parent, child = split(enabled("set a 1 px 5", "set b 1 px 5", "set d 1"))
    parent.machine.local.notification_flags = "g$xE"
    parent.step(news_of(child))
    parent.now_ms += 10
    parent.do("del c")
    assert [key for _, key in parent.last.published] == [b"b"]
    assert not parent.data()


def test_a_restored_group_serves_nothing_until_it_resumes():
    """It then redirects the slots that it had given away since the backup."""
    restored, (_, child) = enabled("set a 1", "set b 1"), split(enabled("set a 1", "set b 1"))
    begin_restored_state(restored.store, START_MS * 1000, b"one")
    restored = Machine(restored.store)
    for line in "get b", "set a 2", "flushall", "keys *", "raftkv.lease.grant 5000":
        assert getattr(restored.do(line), "code", "") == "CLUSTERDOWN"
    news = news_of(child)
    restored.step(steps.Resume(news.family, news.splits, news.groups))
    assert (restored.do("get b"), restored.do("get a").code) == (b"1", "MOVED")


@pytest.mark.parametrize("earlier", [unsharded, enabled])
def test_a_group_that_has_lost_a_split_stops_when_it_hears_of_it(earlier):
    """News from another cluster is ignored."""
    home, news = earlier(), news_of(split(enabled())[1])
    assert home.machine.shards == home.step(replace(news, family=b"other"))
    assert home.step(news).suspended == steps.OVERLAPS
    assert home.do("get a").code == "CLUSTERDOWN"


def test_a_write_that_a_suspended_group_refused_can_be_retried_in_its_session():
    """CLUSTERDOWN leaves the sequence number unused, as clients expect."""
    home, once = enabled(f"raftkv.session {'ab' * 16}"), f"raftkv.once {'ab' * 16} 1 0 incr a"
    family = home.step(steps.Suspend(steps.RECOVERED)).family
    assert home.do(once).code == "CLUSTERDOWN"
    home.step(steps.Resume(family, (), ()))
    assert home.do(once) == home.do(once) == 1


def test_resuming_never_takes_slots_back():
    """Their keys may have been swept."""
    parent, _ = split(enabled())
    suspended = parent.step(steps.Suspend(steps.RECOVERED))
    assert parent.step(steps.Resume(suspended.family, (), ())) == suspended


@pytest.mark.parametrize("seed", range(10))
def test_the_map_does_not_depend_on_the_order_of_splits(seed):
    """Two children with the same slots contradict each other."""
    rng, ranges, splits = random.Random(seed), {HOME: range(SLOTS)}, []
    for child in map(str, range(30)):
        parent = rng.choice([name for name, slots in ranges.items() if len(slots) > 1])
        at = rng.randrange(1, len(ranges[parent]))
        ranges[parent], ranges[child] = rng.sample([ranges[parent][:at], ranges[parent][at:]], 2)
        splits.append(Split(child, parent, ranges[child][0], ranges[child][-1]))
    rng.shuffle(splits)
    assert ranges_of(splits) == ranges
    assert ranges_of([*splits, replace(splits[0], child="rival")]) is None
