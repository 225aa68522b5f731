"""An object that a release has pickled, as in a job's arguments or a `SyncObj`'s state, loads and works."""

import asyncio
import json
import pickle

import pytest

import raftkv
from tests.compat.nodes import DEADLINE_S, free_address
from tests.compat.recordings import DATA, PICKLED_ADDRESS
from tests.compat.release import COMMITS

pytestmark = pytest.mark.long

CALLS = {
    "ReplicatedDict": [("set", "a", [1]), ("pop", "a")],
    "ReplicatedList": [("append", [1]), ("pop",)],
    "ReplicatedSet": [("add", 1), ("pop",)],
    "ReplicatedQueue": [("put", [1]), ("get",)],
    "ReplicatedCounter": [("set", 0), ("add", 1)],
}
"""For each collection, two calls. The second returns 1 or [1]."""


@pytest.fixture(scope="module")
def address(own_logging):
    address = free_address()
    with raftkv.Node(None, client=address, peer=free_address()):
        yield address


def use_collection(made, calls):
    return [getattr(made, method)(*arguments) for method, *arguments in calls][-1]


async def use_async_collection(made, calls):
    return [await getattr(made, method)(*arguments) for method, *arguments in calls][-1]


def check(kind, made, url):
    match kind.split("."):
        case [name] if name in CALLS:
            assert use_collection(made, CALLS[name]) in (1, [1])
        case ["aio", name]:
            assert asyncio.run(use_async_collection(made, CALLS[name])) in (1, [1])
        case ["batch"]:
            with made:
                made["b"] = 2
            items = raftkv.ReplicatedDict(url, "batch")
            assert (items.pop("a"), items.pop("b")) == (1, 2)
        case ["Lock" | "Semaphore"]:
            assert made.acquire(timeout=DEADLINE_S)
            made.release()
        case ["Election"]:
            assert made.leader() is None
        case ["Registry"]:
            made.put("key", b"value")
            assert pickle.loads(pickle.dumps(made)).delete("key")  # noqa: S301
        case ["file system"]:
            made.pipe("/file", b"contents")
            assert made.cat("/file") == b"contents"
        case _:
            assert (kind, type(made), made.code) == ("error", raftkv.ReplyError, "WRONGTYPE")


@pytest.mark.parametrize("release", [*COMMITS][1:])
def test_the_objects_of_a_release_work_after_unpickling(release, address):
    """0.2.0 could pickle only a registry and errors."""
    pickles = json.loads((DATA / release / "pickles.json").read_text())
    assert "Registry" in pickles
    assert release == "0.2.0" or pickles.keys() > CALLS.keys()
    for kind, text in pickles.items():
        made = pickle.loads(text.replace(PICKLED_ADDRESS, address).encode("latin-1"))  # noqa: S301
        check(kind, made, f"raftkv://{address}")
