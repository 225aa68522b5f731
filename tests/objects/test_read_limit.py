"""A loop or a copy that exceeds the node's memory limit names that object's way to read in parts, and that way works."""

import asyncio
import copy
import json
from operator import methodcaller as call

import pytest

import raftkv
from raftkv import aio
from raftkv.errors import ReplyError
from raftkv.server import node_config
from tests.objects.conftest import node_at

pytestmark = pytest.mark.long

LIMIT_BYTES = 5 << 20
VALUES = [f"{number:04}" * 1_000 for number in range(1_500)]
WHOLE = [list, copy.copy, call("copy"), call("copy", consistent=True)]
SEQUENCE = [*WHOLE, lambda values: "" in values]
BLOCKING = {
    "dict": (
        raftkv.ReplicatedDict,
        r"scan\(\)",
        [*WHOLE, *map(call, ["keys", "values", "items", "undecodable"]), call("__eq__", {}), call("__or__", {})],
    ),
    "list": (
        raftkv.ReplicatedList,
        r"\[start:stop\]",
        [*SEQUENCE, reversed, call("__eq__", []), *(call(name, "") for name in ("index", "count", "remove"))],
    ),
    "queue": (raftkv.ReplicatedQueue, r"ReplicatedList\(where, 'queue'\)\[start:stop\]", SEQUENCE),
    "set": (
        raftkv.ReplicatedSet,
        r"sscan\('set', cursor\)",
        [*WHOLE, *(call(name, set()) for name in ("__eq__", "__or__", "__le__", "union", "difference"))],
    ),
}
ASYNC = {
    "dict": (aio.ReplicatedDict, r"scan\(\)", [*map(call, ["keys", "values", "items", "undecodable"])]),
    "list": (aio.ReplicatedList, r"get\(slice", [call("count", ""), call("get", slice(1, None))]),
    "queue": (aio.ReplicatedQueue, r"aio.ReplicatedList\(where, 'queue'\).get\(slice", []),
    "set": (aio.ReplicatedSet, r"sscan\('set', cursor\)", [call("union", set())]),
}


@pytest.fixture(scope="module")
def node(tmp_path_factory, own_logging):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(node_config, "MIN_READ_BYTES", LIMIT_BYTES)
        patch.setattr(node_config, "usable_bytes", lambda: 0)
        running = node_at(tmp_path_factory.mktemp("node")).start()
    client = running.client.within(30)
    raftkv.ReplicatedDict(client, "dict").update(dict.fromkeys(VALUES, 1))
    raftkv.ReplicatedSet(client, "set").update(VALUES)
    for name in ("list", "queue"):
        raftkv.ReplicatedList(client, name).extend(VALUES)
    yield running
    running.close()


@pytest.fixture(scope="module")
def client(node):
    with raftkv.connect(node.url, timeout=30) as connected:
        yield connected


@pytest.mark.parametrize("name", BLOCKING)
def test_each_whole_read_names_the_way_to_read_in_parts(client, name):
    kind, advice, reads = BLOCKING[name]
    for read in reads:
        with pytest.raises(ReplyError, match=f"^ERR .* read '{name}' in parts with .*{advice}"):
            read(kind(client, name))


@pytest.mark.parametrize("name", ASYNC)
def test_each_whole_read_of_an_asyncio_object_names_its_own_way(node, name):
    kind, advice, reads = ASYNC[name]

    async def main():
        for read in [lambda whole: anext(aiter(whole)), call("copy"), *reads]:
            with pytest.raises(ReplyError, match=f"read '{name}' in parts with .*{advice}"):
                await read(kind(node, name).within(30))

    asyncio.run(main())


@pytest.mark.parametrize("name", BLOCKING)
def test_a_view_sends_the_reader_outside_its_transaction(client, name):
    kind, advice, _ = BLOCKING[name]
    with pytest.raises(ReplyError, match=f"outside the transaction with .*{advice}"):
        client.transact(lambda transaction: kind(client, name).using(transaction).copy())


def test_the_ways_that_the_errors_name_read_everything(client):
    assert sorted(key for key, _ in raftkv.ReplicatedDict(client, "dict").scan()) == VALUES
    queued = raftkv.ReplicatedList(client, "queue")
    assert queued[:1_000] + queued[1_000:] == VALUES
    cursor, members = None, []
    while cursor != 0:
        cursor, page = client.sscan("set", cursor or 0, count=500)
        members += map(json.loads, page)
    assert sorted(members) == VALUES


def test_an_index_reads_large_values_in_smaller_parts(client):
    items = dict.fromkeys(range(500), "x" * 40000)
    large = raftkv.ReplicatedDict(client, "large")
    large.update(items)
    with pytest.raises(ReplyError):
        large.get_many(items)
    assert large.index(len).find(40_000) == items
