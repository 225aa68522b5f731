"""What the handlers of an application add to the one connection that they share."""

import random
from typing import Final

_LOCAL: Final = ([b"PING"], [b"PING"], [b"PUBLISH", b"unheard", b"m"], [b"WAIT", b"0", b"1"])
_BLOCKING: Final = [b"BLPOP", b"always empty", b"0.005"]


def draw_interruption(rng: random.Random, database: int) -> list[bytes]:
    """Draw a request that changes no key, but may separate the reads and writes around it."""
    return list(rng.choice(_LOCAL if database else (*_LOCAL, _BLOCKING)))


def packets(rng: random.Random, requests: list[list[bytes]]) -> list[list[list[bytes]]]:
    """Split `requests` into packets, most of which hold only one."""
    found: list[list[list[bytes]]] = []
    for request in requests:
        if not found or rng.random() < 0.7:
            found.append([])
        found[-1].append(request)
    return found
