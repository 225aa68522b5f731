"""An index agrees with its dict, whichever program writes and whatever happens to the cluster."""

import asyncio
import shutil
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from multiprocessing.reduction import ForkingPickler
from operator import itemgetter
from random import Random

import pytest

import raftkv
from raftkv import ReplicatedDict, aio
from raftkv.client import channel
from raftkv.errors import InvalidArguments, InvalidRequest
from raftkv.objects import dict_index, key_locks
from raftkv.objects.dict_labels import Labels
from tests.objects.conftest import DEADLINE_SECONDS
from tests.scale import scaled
from tests.waiting import wait_until


def same(value):
    return value


@pytest.fixture
def items(node, request):
    return ReplicatedDict(node, request.node.name).within(DEADLINE_SECONDS)


@pytest.fixture
def client(node):
    with raftkv.connect(node.url, timeout=DEADLINE_SECONDS, decode_responses=True) as client:
        yield client


def replace_whole(node, items, **new):
    ReplicatedDict(node, "spare").update(new)
    node.client.rename("spare", items.name)


def test_queries_agree_with_the_dict_after_random_writes(node, client, items, monkeypatch):
    monkeypatch.setattr(dict_index, "PAGE_ITEMS", 4)
    random, labels = Random(1), [None, *range(8)]
    indexes = items.index(same), ReplicatedDict(client, items.name).index(same)
    keys = [*"abcdefghijkl", 7, ("x", 1), b"\xff"]
    writes = [
        *[lambda: items.update({key: random.choice(labels) for key in random.sample(keys, 4)})] * 4,
        lambda: items.pop(random.choice(keys), None),
        lambda: replace_whole(node, items, **{key: random.choice(labels) for key in "abcdefg"}),
        items.clear,
    ]
    for _ in range(scaled(200)):
        random.choice(writes)()
        index, label, start, stop = random.choice(indexes), *random.choices(labels, k=3)
        expected = {key: value for key, value in items.copy().items() if value is not None}
        assert index.counts() == Counter(expected.values())
        assert index.find(label) == {key: value for key, value in expected.items() if value == label}
        between = {
            key: value for key, value in expected.items() if (start or 0) <= value < (9 if stop is None else stop)
        }
        assert index.range(start, stop) == between
        assert [*index.range(start, stop, limit=3).values()] == sorted(between.values())[:3]
        assert [*index.range(start, stop, limit=3, reverse=True).values()] == sorted(between.values())[::-1][:3]


def test_an_index_with_many_labels_agrees_with_the_dict(items):
    random, index = Random(2), items.index(same, many=True)
    for _ in range(scaled(200)):
        key = random.choice("abcde")
        if random.random() < 0.2:
            items.pop(key, None)
        else:
            items[key] = random.choice([None, *(random.choices([None, *range(6)], k=size) for size in range(5))])
        labels = {key: set(value or ()) - {None} for key, value in items.copy().items()}
        label, start = random.choices(range(6), k=2)
        lowest = {key: min(above) for key in labels if (above := labels[key] - set(range(start)))}
        assert index.counts() == Counter(one for key in labels for one in labels[key])
        assert index.find(label).keys() == {key for key in labels if label in labels[key]}
        assert index.range(start).keys() == lowest.keys()
        assert [lowest[key] for key in index.range(start, limit=2)] == sorted(lowest.values())[:2]
        highest = {key: max(below) for key in labels if (below := labels[key] & set(range(start)))}
        assert [highest[key] for key in index.range(stop=start, reverse=True)] == sorted(highest.values())[::-1]


@pytest.mark.parametrize("many", [False, True])
def test_a_reversed_range_visits_no_label_beyond_its_limit(items, many, monkeypatch):
    items.update({number: number for number in range(300)})
    index, visited, fields = items.index(lambda number: [number] if many else number, many=many), [], Labels.fields
    index.range(limit=1)
    monkeypatch.setattr(Labels, "fields", lambda labels, label: visited.append(label) or fields(labels, label))
    assert [*index.range(stop=200, limit=3, reverse=True)] == visited == [199, 198, 197]


@pytest.mark.parametrize("bad", ["text", b"bytes", 0, [[]]])
def test_many_labels_must_be_an_iterable_that_is_no_string(items, bad):
    items["culprit"] = bad
    with pytest.raises(TypeError) as raised:
        items.index(same, many=True).counts()
    assert "'culprit'" in raised.value.__notes__[0]


def catch_ups_of(node, items, consistent):
    """Make one query for each of `consistent` while an earlier one is under way, and return the later catch-ups."""

    async def main():
        index, caught_up, resume = aio.ReplicatedDict(node, items.name).index(same), [], asyncio.Event()
        catch_up = index._catch_up

        async def pause_afterwards(state, is_consistent):
            is_current = await catch_up(state, is_consistent)
            caught_up.append(is_consistent)
            await resume.wait()
            return is_current

        index._catch_up = pause_afterwards
        first = asyncio.create_task(index.find(1, consistent=True))
        while not caught_up:  # noqa: ASYNC110
            await asyncio.sleep(0)
        items["a"] = 1
        later = asyncio.gather(*(index.find(1, consistent=one) for one in consistent))
        await asyncio.sleep(0)
        resume.set()
        assert (await first, await later) == ({}, [{"a": 1}] * len(consistent)), "a query missed an earlier write"
        return caught_up[1:]

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("consistent", "catch_ups"), [([False] * 9, [False]), ([True, False, True], [True]), ([False, True], [False, True])]
)
def test_queries_share_a_catch_up_that_began_later_and_is_as_consistent(node, items, consistent, catch_ups):
    assert catch_ups_of(node, items, consistent) == catch_ups


def test_a_local_query_scans_without_a_feed_until_the_dict_changes(items, monkeypatch):
    async def refuse(*arguments):
        raise raftkv.Unavailable("no majority")

    items["a"], seen = 1, []
    index = items.index(lambda value: seen.append(value) or value)
    with monkeypatch.context() as patch:
        patch.setattr(dict_index.IndexOperations, "_track", refuse)
        with pytest.raises(raftkv.Unavailable):
            index.counts(consistent=True)
        assert (index.counts(), index.counts(), seen) == ({1: 1}, {1: 1}, [1])
        items["a"] = 2
        assert index.counts() == {2: 1}
    items["b"] = 3
    assert index.counts() == {2: 1, 3: 1}
    seen.clear()
    items["c"] = 4
    assert (len(index.counts()), seen) == (3, [4])


def test_a_later_query_reads_only_the_changes_and_its_result(items):
    items.update(a=1, b=2, c=3)
    seen = []
    index = items.index(lambda value: seen.append(value) or value)
    index.counts()
    seen.clear()
    items["b"] = 4
    assert (index.find(1), seen) == ({"a": 1}, [4, 1])


def test_a_write_during_the_scan_is_not_missed(items):
    keys, calls = range(1_200), count()
    items.update(dict.fromkeys(keys, "old"))

    def label(value):
        if next(calls) == 600:
            items.update(dict.fromkeys(keys, "new"))
        return value

    assert items.index(label).counts() == {"new": 1_200}


def test_an_item_that_changes_during_a_query_is_not_returned(items, monkeypatch):
    items.update(a=1, b=1, c=1)
    index = items.index(same)
    query = index._query

    async def query_and_write(*arguments):
        wanted = await query(*arguments)
        items["a"] = 2
        del items["b"]
        return wanted

    monkeypatch.setattr(index, "_query", query_and_write)
    assert index.find(1) == {"c": 1}


def test_an_expired_item_leaves_the_index(items):
    index = items.index(same)
    items.set("a", 1, ttl=3600)
    assert index.counts() == {1: 1}
    items.expire("a", 0.001)
    wait_until("the expiry", lambda: not index.counts())


@pytest.mark.parametrize(("bad", "error"), [({}, KeyError), ({"label": []}, TypeError)])
def test_an_error_of_the_function_names_the_key_until_the_item_is_repaired(items, bad, error):
    index = items.index(itemgetter("label"))
    items.update(good={"label": 1}, culprit=bad)
    for query in index.counts, index.range:
        with pytest.raises(error) as raised:
            query()
        assert "'culprit'" in raised.value.__notes__[0]
    items["culprit"] = {"label": 2}
    assert index.counts() == {1: 1, 2: 1}


@pytest.mark.parametrize("odd", ["text", float("nan")])
@pytest.mark.parametrize("was_sorted", [False, True])
def test_only_a_range_needs_labels_that_have_an_order(items, odd, was_sorted):
    index = items.index(same)
    items.update(a=1, b=2)
    assert not was_sorted or index.range(2) == {"b": 2}
    items["culprit"] = odd
    assert index.find(1) == {"a": 1}
    with pytest.raises(InvalidArguments, match="'culprit'"):
        index.range()
    del items["culprit"]
    assert [*index.range()] == ["a", "b"]


@pytest.mark.parametrize(("field", "stored"), [("culprit", '"text"'), (b"culprit\xfe", "1")])
def test_an_undecodable_item_fails_each_query_until_it_is_repaired_or_skipped(node, items, field, stored):
    typed = ReplicatedDict(node, items.name, int)
    index, skipping = typed.index(same), typed.index(same, skip_undecodable=True)
    items.update(good=1)
    assert index.counts() == skipping.counts() == {1: 1}
    node.client.hset(items.name, field, stored)
    for query in (index.counts, index.range, lambda: index.find(1), typed.index(same).counts):
        with pytest.raises(raftkv.Undecodable, match="skip_undecodable") as raised:
            query()
        assert raised.value.key.startswith("culprit")
    assert (skipping.counts(), skipping.find(1)) == ({1: 1}, {"good": 1})
    node.client.hdel(items.name, field)
    assert index.counts() == {1: 1}


def test_a_label_without_items_has_the_count_0(items):
    assert items.index(same).counts()["absent"] == 0


def test_bad_arguments_are_refused(client, items):
    items["a"] = 1
    index = items.index(same)
    assert (index.range(limit=0), index.range(limit=10**20)) == ({}, {"a": 1})
    for call in (
        lambda: items.index("state"),
        lambda: items.index(asyncio.sleep),
        lambda: index.range(limit=-1),
        lambda: index.range(limit=1.5),
        lambda: index.range("text"),
        lambda: client.transact(lambda t: items.using(t).index(same)),
    ):
        with pytest.raises(InvalidRequest):
            call()


def test_a_query_gives_up_at_the_fourth_gap(node, items):
    items["a"], scans = 1, []
    index = items.index(lambda value: scans.append(value) or (len(scans) < 5 and replace_whole(node, items, a=1)) or 1)
    with pytest.raises(raftkv.ChangesMissed):
        index.counts()
    assert (len(scans), index.counts()) == (4, {1: 1})


def test_a_query_renews_the_feed(items, monkeypatch):
    index, tracks, track = items.index(same), [], dict_index.IndexOperations._track
    monkeypatch.setattr(dict_index.IndexOperations, "_track", lambda *args: tracks.append(1) or track(*args))
    assert (index.counts(), index.counts(), tracks) == ({}, {}, [1])
    monkeypatch.setattr(dict_index, "RENEW_SECONDS", -1)
    assert (index.counts(), tracks) == ({}, [1, 1])


def test_a_new_epoch_of_the_group_that_has_the_dict_causes_a_scan(client, items, monkeypatch):
    items["a"], seen = 1, []
    index = ReplicatedDict(client, items.name).index(lambda value: seen.append(value) or value)
    other = client._pool.of_group("other")
    monkeypatch.setattr(
        dict_index,
        "history_of",
        lambda _, key: channel.history_of(type("Split", (), {"_pool_for": lambda _: other}), key),
    )
    assert (index.counts(), index.counts(), seen) == ({1: 1}, {1: 1}, [1])
    other.core.unique_id.objection(b"", 1)
    assert (index.counts(), seen) == ({1: 1}, [1, 1])


@pytest.mark.long
def test_an_index_follows_a_node_that_is_restarted_on_other_data(make_node, tmp_path):
    node = make_node().start()
    items = ReplicatedDict(node, "items")
    index = items.index(same)
    assert index.counts() == {}
    items.update(a=1, b=1)
    assert index.counts() == {1: 2}
    node.close()
    shutil.rmtree(tmp_path / "data")
    node.start()
    with items.watch():  # the new feed reuses the cursors
        items.update(c=2, d=2)
    assert index.counts() == {2: 2}


def test_threads_wait_for_a_scan_that_makes_progress(items, monkeypatch):
    items["a"], has_begun, waits = 1, threading.Event(), []
    lock = dict_index.key_locks.thread_lock

    def label(value):
        has_begun.set()
        wait_until("the other query has waited twice", lambda: len(waits) > 2)
        return value

    def impatient(name, timeout_s):
        waits.append(timeout_s)
        index._steps += 1
        return lock(name, 0.001)

    monkeypatch.setattr(dict_index.key_locks, "thread_lock", impatient)
    index = items.index(label)
    with ThreadPoolExecutor() as pool:
        first = pool.submit(index.counts)
        has_begun.wait(DEADLINE_SECONDS)
        assert index.counts() == first.result() == {1: 1}


def test_a_pickled_index_scans_for_itself(node, items):
    items["a"] = 1
    index = ReplicatedDict(node.url, items.name).index(same)
    assert index.counts() == ForkingPickler.loads(ForkingPickler.dumps(index)).counts() == {1: 1}


def test_an_asyncio_query_lets_other_tasks_run_and_survives_cancellation(node, items):
    items.update({number: number % 2 for number in range(1_200)})

    async def main():
        seen = []
        index = aio.ReplicatedDict(node, items.name).index(lambda value: seen.append(value) or value)
        scan = asyncio.create_task(index.counts())
        while not seen:  # noqa: ASYNC110
            await asyncio.sleep(0)
        assert scan.cancel()
        assert await asyncio.gather(index.counts(), index.counts(consistent=True)) == [{0: 600, 1: 600}] * 2
        assert len(seen) == 1_200
        asyncio.get_running_loop().call_soon(seen.clear)
        assert (len(await index.find(1)), len(seen)) == (600, 100)

    asyncio.run(main())


def test_asyncio_queries_that_waited_for_one_catch_up_go_on_together():
    """So their reads travel in one write to the socket."""
    passed = []

    async def query(number):
        async with key_locks.broadcast_lock("index", 3600):
            passed.append(number)

    async def program():
        async with key_locks.broadcast_lock("index", 3600):
            waiting = asyncio.gather(*map(query, range(5)))
            with pytest.raises(raftkv.Busy):
                async with key_locks.broadcast_lock("index", 0):
                    pytest.fail("two hold the lock")
            assert passed == []
        await asyncio.sleep(0)
        assert passed == [*range(5)]
        await waiting

    asyncio.run(program())
