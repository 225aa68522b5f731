"""raftkv: a replicated, durable key-value store on a Raft engine of its own. These are its public names."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftkv import _moved as _moved
from raftkv.connecting import connect, connect_async
from raftkv.errors import (
    Busy,
    CannotListen,
    Corrupt,
    DirectoryInUse,
    DiskFull,
    InvalidRequest,
    InvalidSettings,
    InvariantBroken,
    NotLeader,
    ProtocolError,
    RaftkvError,
    Refused,
    ReplyError,
    StorageError,
    Unavailable,
    Uncertain,
    Undecodable,
    UnderReplicated,
    WatchFailed,
)

if TYPE_CHECKING:
    from raftkv import aio
    from raftkv.objects import (
        Machine,
        Node,
        ReplicatedCounter,
        ReplicatedDict,
        ReplicatedList,
        ReplicatedQueue,
        ReplicatedSet,
        command,
        query,
    )
else:
    from raftkv._lazy import __dir__ as __dir__
    from raftkv._lazy import __getattr__ as __getattr__

__version__ = "0.2.0"

__all__ = [
    "Busy",
    "CannotListen",
    "Corrupt",
    "DirectoryInUse",
    "DiskFull",
    "InvalidRequest",
    "InvalidSettings",
    "InvariantBroken",
    "Machine",
    "Node",
    "NotLeader",
    "ProtocolError",
    "RaftkvError",
    "Refused",
    "ReplicatedCounter",
    "ReplicatedDict",
    "ReplicatedList",
    "ReplicatedQueue",
    "ReplicatedSet",
    "ReplyError",
    "StorageError",
    "Unavailable",
    "Uncertain",
    "Undecodable",
    "UnderReplicated",
    "WatchFailed",
    "__version__",
    "aio",
    "command",
    "connect",
    "connect_async",
    "query",
]
