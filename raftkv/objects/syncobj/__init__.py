"""What programs that were written for PySyncObj import in its place: the same names, on raftkv's engine. See docs/from-pysyncobj.md.

::

    syncobj.py   SyncObj: each method of pysyncobj's class
    engine.py    a node, a state that follows a journal, and ticks
    state.py     the object and its consumers as that state
    positions.py the position and the term that a replicated method reads
    calls.py     the decorators, and who waits for an outcome
    member.py    the node: its place, its data, its cluster
    batteries.py what consumers there are to begin with
    admin.py     answers syncobj_admin; requests.py reads what it asks
    sealed.py    pickles that prove to come from the cluster
    old_files.py what PySyncObj has left in its files
"""

from __future__ import annotations

from pysyncobj import (
    _COMMAND_TYPE,
    _RAFT_STATE,
    FAIL_REASON,
    HAS_CRYPTO,
    SERIALIZER_STATE,
    SyncObjConsumer,
    SyncObjException,
    TcpUtility,
    createJournal,
)

from raftkv.objects.syncobj.batteries import (
    ReplCounter,
    ReplDict,
    ReplList,
    ReplLockManager,
    ReplPriorityQueue,
    ReplQueue,
    ReplSet,
)
from raftkv.objects.syncobj.calls import AsyncResult, replicated, replicated_sync
from raftkv.objects.syncobj.member import SyncObjConf
from raftkv.objects.syncobj.syncobj import SyncObj

__all__ = [
    "FAIL_REASON",
    "HAS_CRYPTO",
    "SERIALIZER_STATE",
    "_COMMAND_TYPE",
    "_RAFT_STATE",
    "AsyncResult",
    "ReplCounter",
    "ReplDict",
    "ReplList",
    "ReplLockManager",
    "ReplPriorityQueue",
    "ReplQueue",
    "ReplSet",
    "SyncObj",
    "SyncObjConf",
    "SyncObjConsumer",
    "SyncObjException",
    "TcpUtility",
    "createJournal",
    "replicated",
    "replicated_sync",
]
