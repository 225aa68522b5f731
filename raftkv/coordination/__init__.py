"""Coordination for applications: leases, a registry with watches, fenced locks, elections, semaphores and barriers.

Each class takes a `source`: a client, an embedded `Node` or a URL. The logic is written once, as coroutines, and each
module holds both the blocking class and the asyncio class that `raftkv.aio` exports. The rules that the cluster applies
are in `raftkv.kv.coordination`.

::

    lease.py      Lease
    registry.py   Registry
    records.py    the registry's entries, events and transaction steps
    watch.py      watches: iterators that resume at another node
    lock.py       Lock, Semaphore and Election
    grants.py     which thread or task a grant belongs to
    fenced.py     transactions that commit only under a valid token
    barrier.py    Barrier
    keeper.py     renews all the leases of one client, in batches
    unique_id.py  notices that the cluster was created again
    lost.py       the `lost` events, which a local deadline sets
    backend.py    what differs between threads and asyncio, and between the kinds of source
"""

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.coordination.barrier import Barrier
    from raftkv.coordination.lease import Lease
    from raftkv.coordination.lock import Election, Leader, Lock, Semaphore
    from raftkv.coordination.records import Delete, Entries, Entry, Event, If, Put, Range, TransactionResult
    from raftkv.coordination.registry import Registry
    from raftkv.coordination.watch import AsyncWatch, Watch
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "barrier": "Barrier",
            "lease": "Lease",
            "lock": "Election Leader Lock Semaphore",
            "records": "Delete Entries Entry Event If Put Range TransactionResult",
            "registry": "Registry",
            "watch": "AsyncWatch Watch",
        },
    )

__all__ = [
    "AsyncWatch",
    "Barrier",
    "Delete",
    "Election",
    "Entries",
    "Entry",
    "Event",
    "If",
    "Leader",
    "Lease",
    "Lock",
    "Put",
    "Range",
    "Registry",
    "Semaphore",
    "TransactionResult",
    "Watch",
]
