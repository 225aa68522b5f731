"""What the commands of connections and of the node need of the rest of the node, in one value that the router makes."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec import Struct

from raftkv.router.commands.info import Counts
from raftkv.router.commands.monitor import Monitors
from raftkv.router.commands.pubsub import PubSub
from raftkv.router.connection import Connection
from raftkv.router.delayed_replies import DelayedReplies
from raftkv.router.interfaces import NodeFacts, OperationsInterface, ReplicaInterface, SocketFacts
from raftkv.router.stats import CommandStatistics


class CommandContext(Struct, frozen=True, kw_only=True):
    """What the desk has of the router and of what is around it.

    `facts` and `sockets` tell what the server knows of the node and of a connection, `counts` what the router counts; `operations` does
    what an operator asks; `connections` are those of this node, `disconnect` ends one, and `unblock` ends the waiting of one, with an
    error or as if its time were over: False when it does not wait.
    """

    replica: ReplicaInterface
    facts: Callable[[], NodeFacts]
    sockets: Callable[[int], SocketFacts]
    counts: Callable[[], Counts]
    operations: OperationsInterface
    connections: Mapping[int, Connection]
    disconnect: Callable[[Connection], None]
    unblock: Callable[[int, bool], bool]
    is_parked: Callable[[Connection], bool]
    delayed: DelayedReplies
    pubsub: PubSub
    statistics: CommandStatistics
    monitors: Monitors
