"""The random numbers of a simulation, as those of Python's own generator and sooner."""

from __future__ import annotations

import random


class FastRandom(random.Random):
    """A source of random numbers that is asked for whole numbers most of the time."""

    def randint(self, a: int, b: int) -> int:
        """The number that the base class would give, sooner: at most events something is drawn."""
        width = b - a + 1
        if width < 1:
            raise ValueError(f"there is nothing between {a} and {b}")
        bits = width.bit_length()
        found = self.getrandbits(bits)
        while found >= width:
            found = self.getrandbits(bits)
        return a + found
