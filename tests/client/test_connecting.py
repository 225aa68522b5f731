"""Connection timeouts, including name resolution and hosts with several addresses."""

import asyncio
import socket
import sys
import threading
import time

import pytest

from raftkv import Unavailable, connect_async
from raftkv.client import aio, pool
from raftkv.client.protocol import KEEP_ALIVE_S
from raftkv.client.url import Address
from raftkv.net.addresses import reach

FOUND = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, 1)) for host in ("10.0.0.1", "10.0.0.2", "10.0.0.3")]


def test_all_addresses_of_a_name_share_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """A name with several addresses that do not answer takes no longer than one, and each of them is tried."""
    now_s = 0.0
    given: list[tuple[str, float]] = []

    def connecting(where: tuple[str, int], timeout: float) -> socket.socket:
        nonlocal now_s
        given.append((where[0], timeout))
        now_s += timeout
        raise TimeoutError("nobody answers")

    with monkeypatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", lambda *args, **options: FOUND)
        patch.setattr(socket, "create_connection", connecting)
        patch.setattr(time, "monotonic", lambda: now_s)
        with pytest.raises(TimeoutError, match="nobody answers"):
            pool._connect(Address("nodes", 1), 6.0)
    assert given == [("10.0.0.1", 2.0), ("10.0.0.2", 2.0), ("10.0.0.3", 2.0)]


def test_an_address_keeps_its_zone(monkeypatch: pytest.MonkeyPatch) -> None:
    """A link-local IPv6 address is unusable without its zone."""
    tried: list[str] = []

    def connecting(where: tuple[str, int], timeout: float) -> socket.socket:
        tried.append(where[0])
        raise OSError("nobody answers")

    async def dial(host: str, port: int) -> None:
        connecting((host, port), 1.0)

    found = [(socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 7001, 0, 4))]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *args, **options: found)
    monkeypatch.setattr(socket, "create_connection", connecting)
    with pytest.raises(OSError, match="nobody answers"):
        pool._connect(Address("fe80::1%eth0", 7001), 1.0)
    with pytest.raises(OSError, match="nobody answers"):
        asyncio.run(reach("node.local", 7001, 1.0, dial))
    assert tried == ["fe80::1%4", "fe80::1%4"]


def test_a_machine_that_vanishes_is_asked_after() -> None:
    """TCP keepalive detects a dead machine during a long blocking call. Unacknowledged data times out equally soon."""

    def check(connection: socket.socket) -> None:
        assert connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        idle = socket.TCP_KEEPALIVE if sys.platform == "darwin" else socket.TCP_KEEPIDLE
        assert connection.getsockopt(socket.IPPROTO_TCP, idle) == KEEP_ALIVE_S
        if sys.platform == "linux":  # nowhere else can it be set
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 2 * KEEP_ALIVE_S * 1000

    async def awaited(address: Address) -> None:
        _, writer = await aio._connect(address, 10.0, None)
        check(writer.get_extra_info("socket"))
        writer.close()

    with socket.create_server(("127.0.0.1", 0)) as server:
        address = Address("127.0.0.1", server.getsockname()[1])
        with pool._connect(address, 10.0) as connection:
            check(connection)
        asyncio.run(awaited(address))


def test_a_name_that_is_not_resolved_keeps_no_task_beyond_its_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The deadline of an awaited call holds while the system looks for a name."""
    over = threading.Event()

    def resolving(*args: object, **options: object) -> list[object]:
        assert over.wait(60)
        return []

    async def main() -> None:
        async with connect_async("raftkv://nodes:1", timeout=0.05) as client:
            with pytest.raises(Unavailable):
                await client.get("k")
            assert not over.is_set()
            over.set()

    monkeypatch.setattr(socket, "getaddrinfo", resolving)
    asyncio.run(main())
