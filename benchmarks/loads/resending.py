"""Producers that hang up after a timeout and send their job again, as redis-py does."""

import asyncio
import socket
from dataclasses import dataclass
from typing import Final

from raftkv.net.loopback import HOST

JOB: Final = bytes(1_000_000)
ATTEMPTS: Final = 4
MAX_PRODUCERS: Final = 500
"""A job that is due while this many are unanswered is not sent."""
MAX_PER_SECOND: Final = 75
"""Limits the producers further, to this many timeouts per second. Unread jobs take the kernel's socket memory."""

_LAST_ARGUMENT: Final = b"$%d\r\n%b\r\n" % (len(JOB), JOB)


@dataclass
class Producers:
    """Stores each attempt under its own key, `job:NUMBER:ATTEMPT`, so that duplicates can be counted afterwards."""

    port: int
    timeout_s: float
    acknowledged: int = 0
    refused: int = 0

    async def run(self, rate: float, seconds: float) -> None:
        """Start `rate` jobs per second. After `seconds`, all producers hang up."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        running: list[asyncio.Task[None]] = []
        started = 0
        while (elapsed_s := loop.time() - began) < seconds:
            running = [task for task in running if not task.done()]
            due = int(elapsed_s * rate) + 1
            for number in range(started, due):
                if len(running) < min(MAX_PRODUCERS, MAX_PER_SECOND * self.timeout_s):
                    running.append(loop.create_task(self._produce(number)))
            started = due
            await asyncio.sleep(1 / rate)
        for task in running:
            task.cancel()
        await asyncio.wait(running)

    async def _produce(self, number: int) -> None:
        for attempt in range(ATTEMPTS):
            try:
                reply = await asyncio.wait_for(self._send(b"job:%d:%d" % (number, attempt)), self.timeout_s)
            except OSError:  # includes the timeout
                continue
            if reply.startswith(b"+"):
                self.acknowledged += 1
            else:
                self.refused += 1
            return

    async def _send(self, key: bytes) -> bytes:
        loop = asyncio.get_running_loop()
        with socket.socket() as connection:
            connection.setblocking(False)
            await loop.sock_connect(connection, (HOST, self.port))
            await loop.sock_sendall(connection, b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n" % (len(key), key))
            await loop.sock_sendall(connection, _LAST_ARGUMENT)
            return await loop.sock_recv(connection, 4096)


def count_duplicates(keys: list[bytes]) -> int:
    """Return how many of the stored attempts `keys` repeat a job."""
    return len(keys) - len({key.split(b":")[1] for key in keys})
