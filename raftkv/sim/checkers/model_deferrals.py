"""Tells the model which commands of the committed log are deferred.

Where an entry is full depends on how the state machine counts its load, which the model does not repeat. So a state machine of its own
applies the log, and the model takes from it only that one number per session batch. Order, effects and replies are still checked.
"""

from __future__ import annotations

import random

from raftkv.kv.deferral import count_applied
from raftkv.kv.state_machine import KvMachine
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore


class Deferrals:
    """Follows the committed log of a cluster whose entries are full at `entry_load`."""

    def __init__(self, entry_load: int) -> None:
        self._machine = KvMachine(ModelStore(SimDisk(random.Random(0)), "deferrals"), entry_load=entry_load)

    def apply(self, index: int, payload: bytes | None) -> list[int]:
        """For each session batch of the next entry, how many of its commands precede the deferred ones."""
        if payload is None:
            self._machine.apply_empty(index, 1)
            return []
        return [count_applied(group.replies) for group in self._machine.apply(index, 1, payload).groups]
