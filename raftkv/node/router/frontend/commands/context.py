"""`CommandContext`: the parts of the router and the node that local commands use."""

from collections.abc import Callable, Mapping

from msgspec import Struct, field

from raftkv.node.router.backup.waits import BackupWaits
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.commands.info import Counts
from raftkv.node.router.frontend.commands.monitor import Monitors
from raftkv.node.router.frontend.commands.sentinel import Sentinel
from raftkv.node.router.frontend.delayed_replies import DelayedReplies
from raftkv.node.router.interfaces import (
    NodeFacts,
    NoShards,
    OperationsInterface,
    ReplicaInterface,
    ShardsInterface,
    SocketFacts,
)
from raftkv.node.router.pubsub.feature import PubSub
from raftkv.node.router.scripts.feature import Scripts
from raftkv.node.router.shards.feature import Sharding
from raftkv.node.router.stats import CommandStatistics
from raftkv.node.router.tracking.feature import Tracking
from raftkv.node.router.users.feature import Users


class CommandContext(Struct, frozen=True, kw_only=True):
    """The dependencies of local commands.

    `facts` and `sockets` return the server's information about the node and about a connection. `disconnect` closes
    another client's connection. `unblock` ends a connection's wait, with an error or as a timeout, and returns whether
    it was waiting. `is_parked` returns whether a connection is waiting in a blocking command.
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
    sentinel: Sentinel
    statistics: CommandStatistics
    monitors: Monitors
    scripts: Scripts
    users: Users
    sharding: Sharding
    tracking: Tracking
    backup_waits: BackupWaits
    shards: ShardsInterface = field(default_factory=NoShards)
