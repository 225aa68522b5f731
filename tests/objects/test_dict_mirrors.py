"""`watch(initial=True)` and `on_change` keep a copy of a dict right, also where the feed has a gap."""

import asyncio
import queue
from itertools import count

import pytest

import raftkv
from raftkv import ReplicatedDict, aio
from raftkv.kv.coordination import hash_feeds
from raftkv.objects import Change, dict_feed
from tests.objects.conftest import DEADLINE_SECONDS
from tests.waiting import wait_until


@pytest.fixture
def items(node, request):
    return ReplicatedDict(node, request.node.name, int).within(DEADLINE_SECONDS)


def replace_whole(node, items, **new):
    ReplicatedDict(node, "spare").update(new)
    node.client.rename("spare", items.name)


def until_synced(watch):
    found = [watch.get(DEADLINE_SECONDS)]
    while not watch.synced:
        found.append(watch.get(DEADLINE_SECONDS))
    return {change.key: change.value for change in found}


def test_a_watch_begins_with_all_items_and_repeats_them_after_a_gap(node, items):
    with items.watch(initial=True) as empty:
        assert empty.synced
    items.update(a=1, b=2)
    with items.watch(initial=True) as watch:
        assert not watch.synced
        assert until_synced(watch) == {"a": 1, "b": 2}
        items.update(c=3, d=4)
        assert (until_synced(watch), until_synced(watch)) == ({"c": 3}, {"d": 4})
        replace_whole(node, items, a=1, e=5)
        assert until_synced(watch) == {"a": 1, "b": None, "c": None, "d": None, "e": 5}
        node.client.flushall()
        assert until_synced(watch) == {"a": None, "e": None}


def test_a_watch_that_skips_undecodable_items_reports_them_as_deleted(node, items):
    node.client.hset(items.name, mapping={"a": "1", "b": '"text"', "c": "3", b"no key\xfe": "4"})
    called = queue.SimpleQueue()
    with items.watch(initial=True, skip_undecodable=True) as watch, items.on_change(called.put, skip_undecodable=True):
        assert until_synced(watch) == {"a": 1, "b": None, "c": 3}
        node.client.hset(items.name, mapping={b"no key\xfe": "5", "c": "[]"})
        assert watch.get(DEADLINE_SECONDS) == called.get(timeout=DEADLINE_SECONDS) == Change("c", None, True)


def test_a_starting_watch_delays_no_lock(node, items, monkeypatch):
    async def main():
        resume = asyncio.Event()

        async def slow_start(*arguments):
            await resume.wait()
            return []

        monkeypatch.setattr(dict_feed.CatchingUpCursor, "start", slow_start)
        watch = aio.ReplicatedDict(node, items.name).watch(initial=True)
        async with asyncio.timeout(DEADLINE_SECONDS), aio.Lock(node, "lock"):
            assert not watch.synced
        resume.set()
        (await watch).close()

    asyncio.run(main())


@pytest.mark.parametrize("is_replaced", [False, True])
def test_the_initial_items_are_of_one_moment_beside_a_writer(node, items, monkeypatch, is_replaced):
    """A write of all items follows most requests of the watch, and spans two pages of the feed."""
    keys, versions, run = [f"key {number}" for number in range(150)], iter(range(1, 9)), dict_feed.Backend.run
    items.update(dict.fromkeys(keys, 0))

    async def run_and_write(backend, command, limit_s):
        reply = await run(backend, command, limit_s)
        if version := next(versions, None):
            items.update(dict.fromkeys(keys, version))
            if is_replaced and version == 3:
                replace_whole(node, items, **dict.fromkeys(keys, version))
        return reply

    monkeypatch.setattr(dict_feed, "_PAGE_ITEMS", 20)
    monkeypatch.setattr(hash_feeds, "PAGE_CHANGES", 100)
    monkeypatch.setattr(dict_feed.Backend, "run", run_and_write)
    with items.watch(initial=True) as watch:
        found = until_synced(watch)
        assert found == dict.fromkeys(keys, 8), "two moments"
        items["last"] = 9
        assert watch.get(DEADLINE_SECONDS) == Change("last", 9, False)


def test_an_undecodable_item_names_its_key_and_the_watch_goes_on(node, items):
    ReplicatedDict(node, items.name)["bad"] = "text"
    with items.watch(initial=True) as watch:
        with pytest.raises(raftkv.Undecodable, match="'bad'") as raised:
            next(watch)
        assert (raised.value.key, watch.synced) == ("bad", True)
        items["good"] = 1
        assert watch.get(DEADLINE_SECONDS) == Change("good", 1, False)


def test_on_change_catches_up_and_reports_the_deletion_of_an_earlier_key(node, items):
    items["earlier"], changes = 1, queue.SimpleQueue()
    with items.on_change(changes.put):
        replace_whole(node, items, later=2)
        found = [changes.get(timeout=DEADLINE_SECONDS) for _ in range(2)]
    assert found == [Change("earlier", None, True), Change("later", 2, False)]


def changes_until(changes, last_key):
    found = {}
    while last_key not in found:
        change = changes.get(timeout=DEADLINE_SECONDS)
        found[change.key] = change.value
    return found


def test_on_change_repeats_no_unchanged_item_after_a_gap(node, items):
    items.update(same=1, changed=1, reported=1)
    changes = queue.SimpleQueue()
    with items.on_change(changes.put):
        items["reported"] = 2
        assert changes_until(changes, "reported") == {"reported": 2}
        for value in (2, 3):
            replace_whole(node, items, same=1, reported=2, changed=value, end=value - 1)
            found = [changes.get(timeout=DEADLINE_SECONDS) for _ in range(2)]
            assert {change.key: change.value for change in found} == {"changed": value, "end": value - 1}
        items["last"] = 1
        assert changes_until(changes, "last") == {"last": 1}


@pytest.mark.parametrize("gap_step", [1, 3])
def test_a_change_that_only_the_first_scan_has_seen_is_reported_after_a_gap(node, items, monkeypatch, gap_step):
    steps, run, changes = count(1), dict_feed.Backend.run, queue.SimpleQueue()

    async def run_and_write(backend, *arguments):
        reply, step = await run(backend, *arguments), next(steps)
        if step == 1:
            items["early"] = 1
        if step == gap_step:
            replace_whole(node, items, early=1)
        return reply

    monkeypatch.setattr(dict_feed.Backend, "run", run_and_write)
    with items.on_change(changes.put):
        assert changes.get(timeout=DEADLINE_SECONDS) == Change("early", 1, False)


def test_on_change_needs_hscan_only_to_catch_up(node, items, caplog):
    node.client.execute("ACL", "SETUSER", "listener", "on", ">word", "~*", "+@all", "-hscan")
    changes = queue.SimpleQueue()
    with (
        raftkv.connect(node.url, username="listener", password="word") as client,
        ReplicatedDict(client, items.name).on_change(changes.put),
    ):
        items["before"] = 1
        assert changes_until(changes, "before") == {"before": 1}
        replace_whole(node, items, missed=2)
        wait_until("the gap is logged", lambda: "permission for HSCAN" in caplog.text)
        items["after"] = 3
        assert changes_until(changes, "after") == {"after": 3}


def test_both_catch_up_with_asyncio(node, items):
    async def main():
        shared, changes = aio.ReplicatedDict(node, items.name), asyncio.Queue()
        async with asyncio.timeout(DEADLINE_SECONDS), shared.watch(initial=True) as watch:
            assert (watch.synced, await anext(watch), watch.synced) == (False, Change("earlier", 1, False), True)
            with await shared.on_change(changes.put):
                replace_whole(node, items, later=2)
                for expected in Change("earlier", None, True), Change("later", 2, False):
                    assert await anext(watch) == await changes.get() == expected

    items["earlier"] = 1
    asyncio.run(main())
