"""Chooses the transactions of the list-append workload. No element is appended to the same list twice."""

import random
import threading
from collections.abc import Iterator

from raftkv_cli.chaos.append.history import Append, Operation, Read

MAX_OPERATIONS = 4
ACTIVE_LISTS = 4
MAX_APPENDS = 64
"""A list retires after this many attempts to append. Every read returns the whole list, so histories grow with it."""


class Lists:
    """A few lists in use, each replaced by a new one when it retires. Thread-safe.

    Args:
        keys: The source of new keys. Instances that share it have no key in common.
    """

    def __init__(self, keys: Iterator[int]) -> None:
        self.keys = [next(keys) for _ in range(ACTIVE_LISTS)]
        """The keys of all lists so far, including the retired ones."""
        self._new_keys = keys
        self._active = self.keys.copy()
        self._appends = [0] * ACTIVE_LISTS
        self._lock = threading.Lock()

    def transaction(self, rng: random.Random, max_operations: int, *, read_only: bool) -> list[Operation]:
        """Return random reads and appends."""
        with self._lock:
            return [self._operation(rng, read_only) for _ in range(rng.randint(1, max_operations))]

    def _operation(self, rng: random.Random, read_only: bool) -> Operation:
        slot = rng.randrange(ACTIVE_LISTS)
        if read_only or rng.random() < 0.5:
            return Read(self._active[slot], None)
        if self._appends[slot] == MAX_APPENDS:
            self._active[slot], self._appends[slot] = next(self._new_keys), 0
            self.keys.append(self._active[slot])
        self._appends[slot] += 1
        return Append(self._active[slot], self._appends[slot])
