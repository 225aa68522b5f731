"""An attached process answers reads from its cache, and always as the node itself would."""

import asyncio
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from raftkv import ReplicatedDict, ReplyError, Unavailable, aio
from raftkv.embedded import read_cache
from raftkv.embedded.local_client import LocalClient
from raftkv.storage.change_counter import ChangeCounter
from tests.embedded.shared_node import hosts
from tests.objects.conftest import eventually

WRITES = (
    "HSET h {0} {1}", "HSET h {0} {1}", "HDEL h {0}", "HINCRBY h {0} 1", "HPEXPIREAT h 1 FIELDS 1 {0}", "DEL h",
    "HSET other {0} {1}", "COPY other h REPLACE", "RENAME other h", "SET h {0}", "SADD s {0}", "SREM s {0}",
    "RPUSH l {0}", "LPOP l", "LSET l 0 {1}", "INCR n", "SWAPDB 0 1", "FLUSHDB", "PEXPIREAT n 1",
)  # fmt: skip
READS = (
    lambda client, n: client.hget("h", n),
    lambda client, n: client.hexists("h", n),
    lambda client, n: (client.hgetall("h"), client.hkeys("h"), client.hlen("h")),
    lambda client, n: (client.smembers("s"), client.scard("s"), client.sismember("s", n)),
    lambda client, n: (client.lrange("l", 0, -1), client.llen("l"), client.lindex("l", 0)),
    lambda client, n: client.get("n"),
)


@pytest.fixture
def pair(sharer, monkeypatch):
    """The host and an attached handle. Only the counter of changes invalidates the cache."""
    monkeypatch.setattr(read_cache, "RECHECK_S", 1000)
    return sharer().start(), sharer().start()


@pytest.fixture
def sent(monkeypatch):
    """The names of the commands that the blocking clients of nodes send."""
    names, perform = [], LocalClient._perform

    def record(self, commands, timeout):
        names.extend(command.name for command in commands)
        return perform(self, commands, timeout)

    monkeypatch.setattr(LocalClient, "_perform", record)
    return names


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except ReplyError as error:
        return error.code


def test_an_answer_that_overlaps_a_write_is_not_kept():
    """The write came between the read and the revision that was sent with it."""
    counter, request = SimpleNamespace(numbers=[1]), (b"HGET", b"h", b"a")
    cache = read_cache.ReadCache(counter, lambda command: None)
    fetch = read_cache.Fetch(cache, request)
    counter.numbers[0] = 2
    assert fetch.finish([b"old", [7]]) == b"old"
    read_cache.Fetch(cache, (b"HLEN", b"h")).finish([1, [7]])
    assert (cache.get(request), cache.get((b"HLEN", b"h"))) == (read_cache.NOT_LOCAL, 1)


@pytest.mark.long
def test_every_read_sees_the_writes_of_all_processes(pair):
    """After each random write, the cache and the host agree."""
    host, attached = pair
    rng, cached = random.Random(1), attached.client.reading("local")
    for _ in range(80):
        write = rng.choice(WRITES).format(rng.randrange(3), rng.randrange(100))
        outcome(rng.choice(pair).client.execute, *write.split())
        for read in rng.choices(READS, k=6):
            number = str(rng.randrange(3))
            found, expected = outcome(read, cached, number), outcome(read, host.client.reading("local"), number)
            assert (found, type(found)) == (expected, type(expected)), write


@pytest.fixture
def eager_feeds(monkeypatch):
    monkeypatch.setattr(read_cache, "_LOSSES_FOR_FEED", 1)


@pytest.mark.long
def test_reads_through_a_feed_see_every_write(pair, eager_feeds, sent):
    """That includes commands that replace the whole hash."""
    host, attached = pair
    rng, cached = random.Random(2), attached.client.reading("local")
    for _ in range(80):
        for _ in range(rng.randint(1, 2)):
            write = rng.choice(WRITES[:5] * 3 + WRITES[5:10] + WRITES[-3:-1])
            outcome(host.client.execute, *write.format(rng.randrange(3), rng.randrange(100)).split())
        for read in rng.choices(READS[:3], k=8):
            number = str(rng.randrange(3))
            assert outcome(read, cached, number) == outcome(read, host.client.reading("local"), number), write
    assert sent.count("RAFTKV.HWATCH") > 10


@pytest.mark.long
def test_a_busy_dict_loses_only_its_changed_fields(pair, eager_feeds, sent):
    """Once it has a feed, a write costs a few round trips and not one for each field."""
    written, read = (ReplicatedDict(node, "numbers") for node in pair)
    items = {str(number): number for number in range(50)}
    written.update(items)

    def trips_after_a_write():
        written["0"] = items["0"] = items["0"] + 1
        sent.clear()
        assert {key: read[key] for key in items} == items
        return sent.count("HGET")

    eventually(lambda: trips_after_a_write() <= 4)


def test_a_write_to_another_key_costs_one_round_trip(pair, sent):
    """It confirms all answers, and a caller cannot change them."""
    host, attached = pair
    flags = ReplicatedDict(attached, "flags")
    flags.update(a=1, b=[2])
    for _ in range(2):
        assert (flags["a"], flags["b"], flags.get("c"), flags.copy()) == (1, [2], None, {"a": 1, "b": [2]})
    attached.client.reading("local").hgetall("flags").clear()
    host.client.set("other", 1)
    sent.clear()
    assert (flags["a"], flags["b"], flags.get("c"), flags.copy()) == (1, [2], None, {"a": 1, "b": [2]})
    assert sent == ["HGET", "RAFTKV.REVISIONS"]


@pytest.mark.long
def test_many_fields_are_read_ahead_within_the_memory_limit(pair, sent, monkeypatch):
    """Few of the reads go to the node."""
    items = {str(number): number for number in range(1000)}
    numbers = ReplicatedDict(pair[1], "numbers")
    numbers.update(items)
    assert {key: numbers[key] for key in items} == items
    assert sent.count("HGET") < 100
    monkeypatch.setattr(read_cache, "MAX_BYTES", 10_000)
    numbers["0"] = 0
    for key in list(items)[:100]:
        assert numbers[key] == items[key]
        assert sum(len(known.by_request) for known in pair[1].state.cache.keys.values()) <= 50


@pytest.mark.long
def test_asyncio_objects_share_the_cache(pair, sent):
    """They read their own writes, and fill the cache for blocking objects."""

    async def main():
        flags = aio.ReplicatedDict(pair[1], "flags")
        for value in range(3):
            await flags.set("a", value)
            assert await flags.get("a") == await flags.get("a") == value

    asyncio.run(main())
    sent.clear()
    assert ReplicatedDict(pair[1], "flags")["a"] == 2
    assert sent == []


@pytest.mark.long
@pytest.mark.parametrize("counts", [True, False])
def test_the_cache_follows_a_takeover(pair, sharer, monkeypatch, counts):
    """Also if the new host does not keep the counter, as one of an older release does not."""
    first, second = pair
    third = sharer().start()
    for node in (second, third):
        assert ReplicatedDict(node, "flags").get("a") is None
    if not counts:
        monkeypatch.setattr(ChangeCounter, "advance", lambda *arguments, **named: None)  # as if it was killed
        monkeypatch.setattr(ChangeCounter, "create", lambda *arguments: None)
    first.close()
    eventually(lambda: hosts(second) or hosts(third))
    attached = third if hosts(second) else second
    flags = ReplicatedDict(attached, "flags").within(30)
    for value in range(3):
        flags["a"] = value
        assert flags["a"] == flags["a"] == value
    assert (attached.state.cache is not None) == counts
    attached.close()
    with pytest.raises(Unavailable):
        flags["a"]


@pytest.mark.long
def test_concurrent_readers_never_go_back(pair, eager_feeds):
    """Each read sees the writes that were acknowledged before it began, while other threads update the cache."""
    written, read = (ReplicatedDict(node, "numbers").within(30) for node in pair)
    acknowledged, done = dict.fromkeys("abc", 0), threading.Event()
    written.update(acknowledged)

    def check():
        while not done.wait(0.0002):
            for key in "abc":
                least = acknowledged[key]
                assert read[key] >= least

    with ThreadPoolExecutor(3) as pool:
        readers = [pool.submit(check) for _ in range(3)]
        try:
            for value, key in enumerate("abc" * 30):
                written[key] = value
                acknowledged[key] = value
        finally:
            done.set()
        for reader in readers:
            reader.result()
