"""Linearizable reads that an embedded node's state can answer, and the writes that they make unnecessary.

A write that would change nothing is a linearizable read, which needs no log entry and no fsync. The local state only
says whether to try that read. It is itself the answer only where a transaction would accept it: on a sole member
without `take_over`, for an object without a TTL (see `server.clients.local_reads.TransactionReader`).

A removal by name is never replaced, because an undo must know of it even if it found nothing.

A read would overtake a write that was cancelled or timed out, and is still on its way. A program that then adds what it
may have removed would lose it. So after such a write, calls go through the log until one has followed it.
"""

import asyncio
from collections.abc import Callable
from itertools import count
from typing import Any, Final

from raftkv.client.channel import pool_of
from raftkv.client.outside_writes import is_in_transact
from raftkv.objects.base import AsyncObject, Replicated
from raftkv.objects.transactions.queries import Args
from raftkv.support import polling

MUST_WRITE: Final[Any] = object()
_ANSWERS_PER_PAUSE: Final = 16
_PAUSE_S: Final = 1e-6
_answers: Final = count(1)


async def read_current(owner: Replicated, read: Args) -> Any:
    """Return the reply to the linearizable `read`."""
    local = _read_locally(owner, read)
    return await _confirmed(owner, read, *(local or (None, False)))


async def read_instead_of_write(owner: Replicated, read: Args, is_no_op: Callable[[Any], object]) -> Any:
    """Return the reply to `read` if `is_no_op` says by it that a write would change nothing; otherwise `MUST_WRITE`."""
    if is_in_transact() or owner._has_cancelled_writes():  # the write's own path refuses it, or waits for those
        return MUST_WRITE
    local = _read_locally(owner, read)
    if local is None or not is_no_op(local[0]) or pool_of(owner._where.client()).core.has_abandoned_write:
        return MUST_WRITE
    reply = await _confirmed(owner, read, *local)
    return reply if is_no_op(reply) else MUST_WRITE


def _read_locally(owner: Replicated, read: Args) -> tuple[Any, bool] | None:
    """Return the local state's reply, and whether that is linearizable. Return None if the node must be asked."""
    node = owner._where.node
    state = None if node is None else node.state.for_transaction()
    if state is None:
        return None
    is_current = state.is_current()  # asked first, so that the read has every write that was acknowledged until then
    found = state.read((read,))
    return None if found is None else (found[1][0], is_current)


async def _confirmed(owner: Replicated, read: Args, reply: Any, is_current: bool) -> Any:
    """Return `reply` if it `is_current`, and otherwise ask the cluster. A caller that polls lets the others run."""
    if not is_current:
        return (await owner._read_current([read]))[0]
    if isinstance(owner, AsyncObject):
        await asyncio.tasks.sleep(0)
    elif next(_answers) % _ANSWERS_PER_PAUSE == 0:
        polling.sleep(_PAUSE_S)  # or the node would wait 5 ms whenever it needs the GIL
    return reply
