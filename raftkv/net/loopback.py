"""Where nodes on this machine listen that nobody else is to reach."""

from __future__ import annotations

import os
import random
import socket
import sys
from dataclasses import dataclass
from typing import Final

HOST: Final = "127.0.0.1"


@dataclass(frozen=True)
class Ports:
    """Where the nodes of a cluster on this machine listen."""

    client: list[int]
    peer: list[int]
    admin: list[int]

    @classmethod
    def from_base(cls, base: int, count: int) -> Ports:
        """The documented layout: clients from `base`, peers from `base` + 100, administration from `base` + 200."""
        return cls(*(list(range(base + offset, base + offset + count)) for offset in (0, 100, 200)))

    @classmethod
    def free(cls, count: int) -> Ports:
        """Ports that nobody listens on, below the range that the system gives to outgoing connections, so that a node that is
        restarted finds its port again. Processes that look for some at the same time look in different places, mostly."""
        found: list[int] = []
        generator = random.SystemRandom()
        begin = 12_000 + os.getpid() % 20 * 1_000
        while len(found) < 3 * count:
            port = generator.randrange(begin, begin + 1_000)
            if port not in found and is_free(port):
                found.append(port)
        return cls(found[:count], found[count : 2 * count], found[2 * count :])

    def taken(self) -> list[int]:
        """Those that somebody listens on."""
        return [port for port in [*self.client, *self.peer, *self.admin] if not is_free(port)]


def is_free(port: int) -> bool:
    """Whether a server could listen on `port` of this machine now."""
    with socket.socket() as probe:
        if sys.platform != "win32":
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True
