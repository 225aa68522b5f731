"""`Subscriptions`: who on this node listens to which channels, patterns or shard channels."""

from collections import Counter
from collections.abc import Sequence

from raftkv.codec.peer_messages import Namespace
from raftkv.kv.replies import Pushes, Reply
from raftkv.node.router.connection import Connection


class Subscriptions:
    """One namespace of subscriptions, indexed by name (`listeners`) and by connection (`of`), in subscription order."""

    __slots__ = ("listeners", "namespace", "of", "prefix", "sizes")

    def __init__(self, namespace: Namespace, prefix: str) -> None:
        self.namespace = namespace
        self.prefix = prefix
        """The prefix of this namespace's commands and messages: "", "p" or "s"."""
        self.listeners: dict[bytes, dict[int, Connection]] = {}
        self.of: dict[int, dict[bytes, None]] = {}
        self.sizes: Counter[int] = Counter()
        """The total bytes of each connection's names."""

    def add(self, connection: Connection, name: bytes) -> bool:
        """Subscribe, and return whether the subscription is new."""
        listeners = self.listeners.setdefault(name, {})
        if connection.id in listeners:
            return False
        listeners[connection.id] = connection
        self.of.setdefault(connection.id, {})[name] = None
        self.sizes[connection.id] += len(name)
        return True

    def remove(self, connection: Connection, name: bytes) -> bool:
        """Unsubscribe, and return whether there was a subscription."""
        names = self.of.get(connection.id)
        if names is None or name not in names:
            return False
        del names[name]
        self.sizes[connection.id] -= len(name)
        if not names:
            del self.of[connection.id], self.sizes[connection.id]
        listeners = self.listeners[name]
        del listeners[connection.id]
        if not listeners:
            del self.listeners[name]
        return True

    def count(self, connection: Connection) -> int:
        """Return the number of the connection's subscriptions."""
        return len(self.of.get(connection.id, ()))

    def notify(self, name: bytes, message: Sequence[Reply]) -> int:
        """Push `message` to the subscribers of `name`, and return their number."""
        listeners = self.listeners.get(name)
        if not listeners:
            return 0
        pushes = Pushes((message,))
        for connection in listeners.values():
            connection.push(pushes)
        return len(listeners)
