"""Connecting by host name finds the address that accepts connections."""

import asyncio
import socket
from pathlib import Path

import pytest

from raftkv.net import addresses
from raftkv.net.addresses import reach
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.startup import join
from raftkv.server.startup.join import inquire
from tests.server.conftest import Run
from tests.server.peers.peer_doubles import SECRET, Node, close, facts


def test_a_node_is_found_behind_the_second_address_of_a_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """localhost is ::1 first on many machines, where a node that listens at 127.0.0.1 is not: others join it all the same."""

    def look_up(host: str | None, port: int | None, *rest: object, **named: object) -> list[object]:
        assert host == "two.example"
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (found, 0)) for found in ("127.0.0.2", "127.0.0.1")]

    async def main() -> None:
        one = Node(facts("n1"))
        port = (await one.listen()).port
        own = Address("127.0.0.1", 1)
        settings = NodeSettings(
            name="n2", data_dir=Path("data"), client=own, peer=Address("127.0.0.1", 2), secret=SECRET
        )
        monkeypatch.setattr(socket, "getaddrinfo", look_up)
        async with asyncio.timeout(10):
            assert (await inquire(settings, Address("two.example", port))).node == "n1"
        await close(one)

    asyncio.run(main())


def test_an_address_from_which_nothing_comes_leaves_time_for_the_others(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some networks drop all IPv6 traffic, so the host's other address must be tried in time."""

    async def look_up(host: str) -> list[str]:
        return ["silent", "refusing", "here"]

    async def dial(host: str, port: int) -> str:
        if host == "silent":
            await asyncio.Event().wait()
        if host == "refusing":
            raise ConnectionRefusedError("nobody listens")
        return f"{host}:{port}"

    async def main() -> None:
        assert await reach("name", 7, 0.1, dial) == "here:7"

    monkeypatch.setattr(addresses, "resolved", look_up)
    run(main())


def test_the_error_of_the_last_address_is_raised(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    found = ["one", "two"]

    async def look_up(host: str) -> list[str]:
        return found

    async def dial(host: str, port: int) -> None:
        raise OSError(f"nobody at {host}")

    async def main() -> None:
        with pytest.raises(OSError, match="nobody at two"):
            await reach("name", 7, 0.1, dial)
        found.clear()
        with pytest.raises(OSError, match="name has no address"):
            await reach("name", 7, 0.1, dial)

    monkeypatch.setattr(addresses, "resolved", look_up)
    run(main())


def test_a_name_may_have_addresses_that_this_machine_has_not(monkeypatch: pytest.MonkeyPatch) -> None:
    """In many containers localhost is ::1 too, and there is no IPv6: a node listens at 127.0.0.1 alone."""
    found = ["192.0.2.1", "127.0.0.1"]

    def look_up(host: str | None, port: int | None, *rest: object, **named: object) -> list[object]:
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (one, port or 0)) for one in found]

    async def main() -> None:
        one = Node(facts("n1"))
        assert (await one.network.listen(Address("localhost", 0))).host == "127.0.0.1"
        found.pop()
        with pytest.raises(OSError, match=r"192\.0\.2\.1"):
            await one.network.listen(Address("localhost", 0))
        await close(one)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    asyncio.run(main())


def test_joining_through_a_client_port_gives_a_hint(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(join, "INQUIRY_SECONDS", 0.05)
    settings = NodeSettings(
        name="n2", data_dir=Path("data"), client=Address("127.0.0.1", 1), peer=Address("127.0.0.1", 2)
    )
    reasons: list[str] = []

    async def main() -> None:
        writers = []  # a writer that is collected closes its connection
        server = await asyncio.start_server(lambda reader, writer: writers.append(writer), "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        reasons.extend(map(str, (await join.ask_all(settings, Address("127.0.0.1", port))).values()))
        for writer in writers:
            writer.close()
        server.close()

    run(main())
    assert reasons == ["no answer within 0.05 s: is that the peer port of a node?"]
