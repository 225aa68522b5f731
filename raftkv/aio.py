"""The replicated objects for asyncio: use ``raftkv.aio.ReplicatedDict`` instead of ``raftkv.ReplicatedDict``."""

from __future__ import annotations

from raftkv.objects.aio import Batch, ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet

__all__ = ["Batch", "ReplicatedCounter", "ReplicatedDict", "ReplicatedList", "ReplicatedQueue", "ReplicatedSet"]
