"""A replicated class for the tests of the Python library."""

import raftkv


class Tally(raftkv.Machine):
    total: int = 0

    @raftkv.command
    def add(self) -> int:
        self.total += 1
        return self.total
