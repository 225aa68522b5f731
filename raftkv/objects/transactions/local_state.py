"""When a transaction may read the state of its client's embedded node, instead of sending a request.

Invariant: its first read is linearizable. A node answers that from its own state, which from then on has every write
that was acknowledged before the transaction. So later reads may be local on any node, and the first on a sole member.
"""

import asyncio
from collections.abc import Sequence
from typing import Any

from raftkv.client import AsyncTransaction
from raftkv.client.base import LocalState
from raftkv.client.base_transaction import BaseTransaction
from raftkv.client.pipeline import AtomicQueue
from raftkv.objects.transactions.queries import Args


class LocalReads:
    """The local reads of `transaction`."""

    def __init__(self, transaction: BaseTransaction[Any, Any], state: LocalState) -> None:
        self._pool, self._attempt = transaction._pool, transaction._require_active()
        self._is_async = isinstance(transaction, AsyncTransaction)
        self._can_rerun = transaction._contender is not None
        self._state = state

    async def read(self, reads: Sequence[Args], *, is_first: bool) -> tuple[int, list[Any]] | None:
        """Return a number that identifies the state, and its replies to `reads`; None if the node must be asked."""
        if self._is_async and is_first:
            if not self._can_rerun:  # the wait for a connection keeps gathered blocks from all reading at once
                return None
            await asyncio.tasks.sleep(0)  # a task that polls with transactions must let the others run
        # A transaction that waits for a connection should do so before it reads, when nothing can conflict yet.
        if is_first and not (self._state.is_current() and self._pool.has_room):
            return None
        return self._state.read(reads) if self._attempt.timeout_error() is None else None


def local_reads(queue: AtomicQueue) -> LocalReads | None:
    """Return the local reads of a transaction that has not read yet, if it may make any."""
    if not isinstance(queue, BaseTransaction) or queue._watch:  # its attempt counts the reads, to check the watches
        return None
    state = queue._committer()._local_state()
    return None if state is None else LocalReads(queue, state)
