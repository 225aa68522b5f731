"""Slow and failing name lookups hold up nothing else. The system's resolver is replaced: no query leaves."""

import asyncio
import socket
import threading
from collections import Counter

import pytest

from raftkv.admin.servers import in_resolution_order
from raftkv.client import aio, pool
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.client.url import Address
from raftkv.net import addresses, resolver
from raftkv.net.resolver import RESOLVER
from raftkv.server.config import settings
from raftkv.server.network.sockets import own_addresses, resolve_own
from tests.server.peers.peer_doubles import Node, close, facts


class NameServer:
    """Resolves every name to `address`, or raises `error`. Names that begin with "slow" wait for `released`."""

    def __init__(self):
        self.address = "127.0.0.1"
        self.error = None
        self.released = threading.Event()
        self.asked = Counter()
        self.threads = []

    def getaddrinfo(self, host, port, *rest, **named):
        if not addresses.is_numeric(host):
            self.asked[host] += 1
            self.threads.append(threading.current_thread())
            if host.startswith("slow"):
                assert self.released.wait(60)
            if self.error is not None:
                raise self.error
            host = self.address
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, port or 0))]

    def answer_once(self, host):
        """Let the lookup of `host` finish, and make the next one slow again."""
        lookup = RESOLVER.look_up(host)
        self.released.set()
        assert lookup.done.wait(60)
        self.released.clear()


@pytest.fixture
def names(monkeypatch):
    server = NameServer()
    RESOLVER.reset()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    yield server
    server.released.set()
    for thread in server.threads:
        thread.join(60)
    RESOLVER.reset()


async def dial(host, port):
    return host


def test_slow_lookups_are_shared_and_starve_nothing(names):
    """Neither another name, nor the default executor, nor the end of the loop waits for them."""

    async def main():
        slow = [addresses.reach(f"slow{number % 40}.test", 1, 0.01, dial) for number in range(200)]
        for error in await asyncio.gather(*slow, return_exceptions=True):
            assert isinstance(error, TimeoutError)
            assert "lookup of the name slow" in str(error)
        assert await addresses.reach("live.test", 1, 30, dial) == "127.0.0.1"
        assert await asyncio.to_thread(int) == 0

    asyncio.run(main())  # returns although 40 lookups are still running
    assert set(names.asked.values()) == {1}
    assert all(thread.daemon for thread in names.threads)


async def connect_async(address, timeout_s):
    _, writer = await aio._connect(address, timeout_s, None)
    writer.close()


@pytest.mark.parametrize(
    "connect",
    [
        lambda address, timeout_s: pool._connect(address, timeout_s).close(),
        lambda address, timeout_s: asyncio.run(connect_async(address, timeout_s)),
        lambda address, timeout_s: DirectConnection(str(address), timeout_s=timeout_s).close(),
    ],
    ids=["blocking", "asyncio", "cli"],
)
def test_a_lookup_that_outlasts_one_attempt_serves_the_next(names, connect):
    """The second attempt connects although its own lookup is slow too."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = Address("slow.test", server.getsockname()[1])
        with pytest.raises((TimeoutError, Unreachable), match="lookup"):
            connect(address, 0.01)
        names.answer_once("slow.test")
        connect(address, 30)


@pytest.mark.parametrize(
    "find",
    [lambda host: addresses.addresses_of(host, 30)[0], lambda host: asyncio.run(addresses.reach(host, 1, 30, dial))],
    ids=["sync", "async"],
)
def test_the_last_known_address_is_only_a_fallback(names, find, monkeypatch):
    """A quick lookup wins, a name server's failure keeps the address, and an unknown name discards it."""
    monkeypatch.setattr(resolver, "GRACE_SECONDS", 30)
    assert find("node.test") == "127.0.0.1"
    names.address = "127.0.0.2"
    assert find("node.test") == "127.0.0.2"
    names.error = socket.gaierror(socket.EAI_AGAIN, "the name server is down")
    assert find("node.test") == "127.0.0.2"
    names.error = socket.gaierror(socket.EAI_NONAME, "no such name")
    with pytest.raises(socket.gaierror, match="no such name"):
        find("node.test")


def test_the_command_line_asks_resolved_servers_first_and_waits_for_the_rest(names):
    """A slow name neither delays the other servers nor is skipped."""
    slow, live = Address("slow.test", 1), Address("live.test", 1)
    order = in_resolution_order([slow, live])
    assert next(order) == live
    names.released.set()
    assert list(order) == [slow]


def test_peers_connect_while_every_lookup_is_slow(names):
    """The last known address is dialed, and the dead member's name has one lookup."""

    async def main():
        one, two = Node(facts("n1")), Node(facts("n2"))
        places = {"n1": await one.listen(), "n2": settings.Address("slow.test", (await two.listen()).port)}
        names.answer_once("slow.test")
        one.network.set_peers(places | {"n3": settings.Address("slow-dead.test", 1)})
        two.network.set_peers(places)
        await one.up("n2")
        await close(one, two)

    asyncio.run(main())
    assert names.asked["slow-dead.test"] == 1


def test_a_node_can_stop_while_its_own_name_is_looked_up(names):
    """After one lookup has succeeded, listening does not wait for another."""

    async def main():
        own, stop = [settings.Address("slow.test", 1), None], asyncio.Event()
        asyncio.get_running_loop().call_soon(stop.set)
        assert not await resolve_own(own, stop)
        names.released.set()
        assert await resolve_own(own, asyncio.Event())
        names.released.clear()
        assert await own_addresses("slow.test") == ["127.0.0.1"]

    asyncio.run(main())
