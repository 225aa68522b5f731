"""The replicated objects, coordination and tasks for asyncio: use ``raftkv.aio.Lock`` for ``raftkv.Lock``."""

from raftkv.coordination.barrier import AsyncBarrier as Barrier
from raftkv.coordination.lease import AsyncLease as Lease
from raftkv.coordination.lock import AsyncElection as Election
from raftkv.coordination.lock import AsyncLock as Lock
from raftkv.coordination.lock import AsyncSemaphore as Semaphore
from raftkv.coordination.registry import AsyncRegistry as Registry
from raftkv.objects.aio import Batch, ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet
from raftkv.objects.dict_index import AsyncIndex as Index
from raftkv.tasks import AsyncTasks as Tasks
from raftkv.tasks import Job

__all__ = [
    "Barrier",
    "Batch",
    "Election",
    "Index",
    "Job",
    "Lease",
    "Lock",
    "Registry",
    "ReplicatedCounter",
    "ReplicatedDict",
    "ReplicatedList",
    "ReplicatedQueue",
    "ReplicatedSet",
    "Semaphore",
    "Tasks",
]
