"""One exchange over a connection of the blocking client or the asyncio client."""

import asyncio

from raftkv.client import aio, pool
from raftkv.client.protocol import Open
from raftkv.client.replies import ReplyReader
from raftkv.client.url import Address
from tests.client.scripted_nodes import ClientHarness


def exchange_blocking(connection, exchange):
    line = pool.Connection(ClientHarness().slot, 0, ReplyReader, lambda address, timeout_s: connection)
    line.do(Open(Address("127.0.0.1", 1), 5))
    return line.do(exchange)


def exchange_async(connection, exchange):
    async def main():
        line = aio._Connection(ClientHarness().slot, 0, lambda: connection)
        await line.do(Open(Address("127.0.0.1", 1), 5))
        try:
            return await line.do(exchange)
        finally:
            line.close()

    return asyncio.run(main())
