"""Chooses the loopback ports of a cluster that runs on one machine.

A port looks free before its node starts and while that node is down. So a process takes its ports from blocks that it
has reserved, by binding the UDP port with the block's first number. That leaves the TCP ports to the nodes, needs no
shared file, and ends with the process.
"""

import atexit
import random
import socket
import sys
import threading
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from raftkv.errors import CannotListen
from raftkv.support.forks import per_process

HOST: Final = "127.0.0.1"
BLOCKS: Final = range(12_000, 32_000, 25)
"""The first port of each block. They lie below the system's ephemeral range, which outgoing connections use."""
KEPT_BLOCKS: Final = 12
"""A process releases its oldest block when it has more, so that a long test suite exhausts no ports or descriptors."""


@dataclass(frozen=True)
class Ports:
    """The ports of each node of a local cluster."""

    client: list[int]
    peer: list[int]
    admin: list[int]

    @classmethod
    def from_base(cls, base: int, count: int) -> Ports:
        """Return the documented layout: client, peer and admin ports start at `base` + 0, 100 and 200."""
        return cls(*(list(range(base + offset, base + offset + count)) for offset in (0, 100, 200)))

    @classmethod
    def free(cls, count: int) -> Ports:
        """Return unused ports for `count` nodes, which no other process is given while their block is reserved.

        Raises:
            CannotListen: all blocks are reserved or in use.
        """
        found = [_supply().take() for _ in range(3 * count)]
        return cls(found[:count], found[count : 2 * count], found[2 * count :])

    def taken(self) -> list[int]:
        """Return the ports that are in use."""
        return [port for port in [*self.client, *self.peer, *self.admin] if not is_free(port)]


def is_free(port: int) -> bool:
    """Return whether a server could listen on this loopback port now."""
    with socket.socket() as probe:
        if sys.platform != "win32":
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def reserve(block: int) -> bool:
    """Reserve the block that begins at this port, and return whether it was available."""
    reservation = socket.socket(type=socket.SOCK_DGRAM)
    try:
        reservation.bind((HOST, block))
    except OSError:
        reservation.close()
        return False
    _reservations.append(reservation)
    _release(keep=KEPT_BLOCKS)
    return True


class _Supply:
    """Hands out the ports of one process. It visits the blocks in a random order, and reserves each on arrival."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._unused: Iterator[int] = iter(())

    def take(self) -> int:
        with self._lock:
            port = next(filter(is_free, self._unused), None)
            if port is None:
                blocks = filter(reserve, random.SystemRandom().sample(BLOCKS, len(BLOCKS)))
                self._unused = (port for block in blocks for port in range(block, block + BLOCKS.step))
                port = next(filter(is_free, self._unused), None)
        if port is None:
            raise CannotListen(f"no port from {BLOCKS.start} to {BLOCKS.stop - 1} is available on {HOST}")
        return port


@atexit.register
def _release(keep: int = 0) -> None:
    while len(_reservations) > keep:
        _reservations.popleft().close()


_reservations: Final = deque[socket.socket]()
_supply: Final = per_process(_Supply)
