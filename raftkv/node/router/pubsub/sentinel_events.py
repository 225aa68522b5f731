"""Keeps the subscribers at the Sentinel address apart from the application's.

They receive only this node's Sentinel events. No PUBLISH reaches or counts them, and a gap in the application's
messages does not disconnect them.
"""

from collections.abc import Callable, Sequence

from raftkv.codec.peer_messages import Publish
from raftkv.kv.command import ConnectionCommand
from raftkv.kv.replies import Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.node.router.pubsub.backlog import Message
from raftkv.node.router.pubsub.feature import PubSub
from raftkv.raft.types import NodeId


class PubSubWithSentinelEvents(PubSub):
    """A `PubSub` that passes the connections of the Sentinel address to a second one, which has no peers."""

    def __init__(
        self,
        replica: ReplicaInterface,
        settings: RouterSettings,
        send: Callable[[NodeId, object], bool],
        origin: int,
        disconnect: Callable[[int], None],
        wake: Callable[[], None],
    ) -> None:
        super().__init__(replica, settings, send, origin, disconnect, wake)
        self._events = PubSub(replica, settings, lambda node, message: False, origin, disconnect, wake)

    def announce(self, events: Sequence[Message]) -> None:
        """Deliver Sentinel events to this node's subscribers at both addresses."""
        self.deliver_many(events)
        for channel, message in events:
            self._events.deliver(Publish(channel, message))

    def execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        return PubSub.execute(self._owner(connection), connection, command)

    def confirm(self, connection: Connection, reply: Reply, now_ms: int) -> None:
        PubSub.confirm(self._owner(connection), connection, reply, now_ms)

    def forget(self, connection: Connection) -> None:
        PubSub.forget(self._owner(connection), connection)

    def counts(self, connection: Connection) -> tuple[int, int, int]:
        return PubSub.counts(self._owner(connection), connection)

    def names_of(self, connection: Connection) -> list[tuple[bytes, bool]]:
        return PubSub.names_of(self._owner(connection), connection)

    def _owner(self, connection: Connection) -> PubSub:
        return self._events if connection.at_sentinel else self
