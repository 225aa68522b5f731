"""A client's connections and sessions belong to one process and one event loop."""

import asyncio
import subprocess
import sys
import threading
from copy import copy

import pytest

from raftkv import InvalidRequest, connect_async
from raftkv.client import AsyncClient
from raftkv.errors import NotLeader, RaftkvError, ReplyError, Undecodable
from tests.client.conftest import Redis

_TRANSACTION = """
import os, sys
from raftkv import Unavailable, connect

client = connect(sys.argv[1])
try:
    with client.transaction("k") as transaction:
        parent = client.execute("CLIENT", "ID")
        transaction.incr("k")
        child = os.fork()
except Unavailable as error:
    os._exit(0 if child == 0 and "forked" in str(error) and client.execute("CLIENT", "ID") != parent else 1)
if child == 0:
    os._exit(2)
status = os.waitpid(child, 0)[1]
assert transaction.results == [1], transaction.results
assert client.get("k") == b"1"
sys.exit(os.waitstatus_to_exitcode(status))
"""

_LEFT = """
import os, sys
from raftkv import connect

client = connect(sys.argv[1])
with client.transaction("k"):
    child = os.fork()
    if child == 0:
        sys.exit(0)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""

_CLOSED = """
import os, sys, time
from raftkv import connect

client = connect(sys.argv[1])
client.ping()
subscription = client.subscribe("c")
reading, writing = os.pipe()
child = os.fork()
if child == 0:
    os.close(writing)
    os.read(reading, 1)
    os._exit(0)
subscription.close()
client.ping()
deadline = time.monotonic() + 10
while not (closed := client.execute("PUBSUB", "NUMSUB", "c") == [b"c", 0]) and time.monotonic() < deadline:
    pass  # the next answer takes a while
os.close(writing)
os.waitpid(child, 0)
sys.exit(0 if closed else 1)
"""

_IN_USE = """
import os, stat, sys, threading
from raftkv import connect

client = connect(sys.argv[1])
waiting = threading.Thread(target=client.blpop, args=(["queue"], 60), daemon=True)
waiting.start()
while not any(b"cmd=blpop" in line for line in client.execute("CLIENT", "LIST").splitlines()):
    pass
subscription = client.subscribe("c")

def sockets():
    found = 0
    for number in range(3, 64):
        try:
            found += stat.S_ISSOCK(os.fstat(number).st_mode)
        except OSError:
            pass
    return found

assert sockets() >= 2
child = os.fork()
if child == 0:
    os._exit(sockets())
status = os.waitpid(child, 0)[1]
client.rpush("queue", "job")
waiting.join(30)
sys.exit(1 if waiting.is_alive() else os.waitstatus_to_exitcode(status))
"""

_LOOPS = """
import asyncio, os, sys
from raftkv import connect_async

client = connect_async(sys.argv[1])

async def number():
    return await client.execute("CLIENT", "ID")

loop = asyncio.new_event_loop()
before = loop.run_until_complete(number())
child = os.fork()
if child == 0:
    os._exit(0 if asyncio.new_event_loop().run_until_complete(number()) != before else 1)
status = os.waitpid(child, 0)[1]
assert loop.run_until_complete(number()) == before
sys.exit(os.waitstatus_to_exitcode(status))
"""


_CLOSED_LOOP = """
import asyncio, os, sys, time
from raftkv import connect, connect_async

def is_there(number):
    with connect(sys.argv[1]) as other:
        deadline = time.monotonic() + 10
        while (there := other.execute("CLIENT", "LIST", "ID", number)) and time.monotonic() < deadline:
            pass  # the next answer takes a while
    return there

async def main():
    client = connect_async(sys.argv[1])
    idle = await client.execute("CLIENT", "ID")
    reading, writing = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(writing)
        os.read(reading, 1)
        os._exit(0)
    assert await client.execute("CLIENT", "ID") == idle
    client.close()
    there = await asyncio.to_thread(is_there, idle)
    os.close(writing)
    os.waitpid(child, 0)
    return there

sys.exit(1 if asyncio.run(main()) else 0)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "program",
    [_TRANSACTION, _LEFT, _CLOSED, _IN_USE, _LOOPS, _CLOSED_LOOP],
    ids=["transaction", "transaction that is left", "closed", "in use", "event loop", "closed in a loop"],
)
def test_a_forked_process_leaves_what_its_parent_began(redis_server: Redis, program: str) -> None:
    """The child neither ends the transaction of its parent nor uses its connection, whichever client it is, nor keeps one that its parent
    has closed. An exception that ends the child is its own."""
    subprocess.run([sys.executable, "-W", "ignore", "-c", program, redis_server.url], check=True, timeout=60)


def test_a_client_goes_on_when_its_loop_is_closed(redis_server: Redis) -> None:
    """`asyncio.run` again and again, each time with a loop of its own."""
    client = connect_async(redis_server.url, max_connections=1)
    assert [asyncio.run(_count(client)) for _ in range(3)] == [1, 2, 3]
    client.close()


def test_a_second_loop_at_the_same_time_is_refused(redis_server: Redis) -> None:
    """Its connections would be those of the first."""
    refused: list[BaseException] = []

    async def main() -> None:
        async with connect_async(redis_server.url) as client:
            assert await _count(client) == 1

            def elsewhere() -> None:
                try:
                    asyncio.run(_count(client))
                except InvalidRequest as error:
                    refused.append(error)

            thread = threading.Thread(target=elsewhere)
            thread.start()
            await asyncio.to_thread(thread.join, 60)
            assert await _count(client) == 2

    asyncio.run(main())
    assert "another event loop" in str(refused[0])


async def _count(client: AsyncClient[bytes]) -> int:
    return await client.incr("n")


@pytest.mark.parametrize(
    "error", [Undecodable("no number", b'"one"'), NotLeader("n2"), NotLeader(None), ReplyError("WRONGTYPE no")]
)
def test_an_error_comes_through_to_another_process(error: RaftkvError) -> None:
    """A pool of processes makes a copy of what a worker raises. Where it cannot, it breaks or waits for ever, and what the error holds of a
    value that was taken away is lost."""
    copied = copy(error)
    assert (type(copied), str(copied), vars(copied)) == (type(error), str(error), vars(error))
