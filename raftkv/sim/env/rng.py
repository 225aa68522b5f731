"""A faster `random.Random` that draws the same numbers."""

import random


class FastRandom(random.Random):
    """A generator with a faster `randint`, which almost every simulated event calls."""

    def randint(self, a: int, b: int) -> int:
        """Return the same number as the base class, with less overhead."""
        width = b - a + 1
        if width < 1:
            raise ValueError(f"empty range from {a} to {b}")
        bits = width.bit_length()
        found = self.getrandbits(bits)
        while found >= width:
            found = self.getrandbits(bits)
        return a + found
