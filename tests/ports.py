"""Ports for tests of programs that derive all their ports from one."""

import random

from raftkv.net.loopback import BLOCKS, Ports, reserve


def free_base():
    """Return a port for `Ports.from_base`, whose three blocks are unused and reserved for this process."""
    for base in random.SystemRandom().sample(BLOCKS, len(BLOCKS)):
        if all(reserve(base + offset) for offset in (0, 100, 200)) and not Ports.from_base(base, BLOCKS.step).taken():
            return base
    raise AssertionError("no base port is available")
