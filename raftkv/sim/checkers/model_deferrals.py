"""Finds, for the model, which commands of the committed log are deferred.

The point at which an entry is full depends on how the state machine counts load, which the model does not reimplement.
The same goes for whether a script's record fits, whether the leader had space for it, and whether a read is short.
A separate state machine therefore applies the log, and the model takes only those facts from it.
Order, effects and replies are still checked independently.
"""

import random

from msgspec.structs import replace

from raftkv.kv.apply.deferral import ENTRY_LOAD, count_applied
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.sessions import LIMITS, Limits
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types.chunked_string import Chunking
from raftkv.sim.checkers.ranks import TINY_BUCKET_ROWS
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore


def lacked_space(reply: Reply) -> bool:
    """Return whether `reply` is that of a script which the leader aborted because of a full disk or a quota."""
    endings = ("space; the script had no effect", "quota; the script had no effect")
    return isinstance(reply, Failure) and reply.code == "ERR" and reply.message.endswith(endings)


def session_limits(entry_load: int) -> Limits:
    """Return the limits of a cluster whose entries are full at `entry_load`. Its replies are limited in proportion."""
    return replace(LIMITS, unacknowledged_bytes=LIMITS.unacknowledged_bytes * entry_load // ENTRY_LOAD)


class Deferrals:
    """Follows the committed log of a cluster whose entries are full at `entry_load`."""

    def __init__(self, entry_load: int, chunking: Chunking) -> None:
        store = ModelStore(SimDisk(random.Random(0)), "deferrals")
        self._machine = KvMachine(
            store,
            limits=session_limits(entry_load),
            entry_load=entry_load,
            bucket_rows=TINY_BUCKET_ROWS,
            chunking=chunking,
        )
        self.without_space: set[tuple[bytes, int]] = set()
        """The sessions and sequence numbers of the last batch's scripts and transactions that lacked space."""

    def apply(self, index: int, term: int, payload: bytes | None) -> list[int]:
        """Apply the next entry. Return how many commands of each session batch precede its deferred ones."""
        if payload is None:
            self._machine.apply_empty(index, term)
            return []
        results = self._machine.apply(index, term, payload).session_batches
        self.without_space = {
            (result.session, sequence)
            for result in results
            for sequence, reply in enumerate(result.replies, result.first)
            if lacked_space(reply)
        }
        return [count_applied(result.replies) for result in results]
