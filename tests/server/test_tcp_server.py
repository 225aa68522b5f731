"""`TcpServer`, for a host with several addresses."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest

from raftkv.net.addresses import Address
from raftkv.net.loopback import Ports, is_free
from raftkv.server import sockets


def test_it_listens_at_all_addresses_or_at_none(run, monkeypatch):
    """The same address twice stands for two: both can be bound at port 0, and only the first at any other."""
    monkeypatch.setattr(sockets, "own_addresses", AsyncMock(return_value=["127.0.0.1"] * 2))

    async def scenario():
        server = await sockets.TcpServer.start(asyncio.Protocol, Address("twice.test", 0))
        bound = {one.getsockname() for one in server.sockets}
        assert [is_free(port) for _, port in bound] == [False, False]
        server.close()
        for address in bound:
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
        [port] = Ports.free(1).peer
        with pytest.raises(OSError, match="in use"):
            await sockets.TcpServer.start(asyncio.Protocol, Address("twice.test", port))
        assert is_free(port)

    run(scenario())
